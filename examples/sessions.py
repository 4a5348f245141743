"""A Flask session store. Run it with `python examples/sessions.py`."""

import os
import re
import secrets
from datetime import timedelta

from flask import Flask, Request, Response, request, session
from flask.sessions import SecureCookieSession, SessionInterface, SessionMixin, session_json_serializer

from starling import Client

client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
sessions = client.bucket("sessions")
# Parallel requests write the same session. The latest write wins, so they make no siblings.
sessions.ensure_overwriting(ttl=timedelta(minutes=30))


class StarlingSessions(SessionInterface):
    """With the default quorums, a request sees the previous request's session even while a node is down."""

    def open_session(self, app: Flask, request: Request) -> SessionMixin:
        key = request.cookies.get("session", "")
        stored = sessions.get(key).text if re.fullmatch("[0-9a-f]{32}", key) else None
        # Never adopt an unknown key, because someone else may have chosen it.
        request.environ["session.key"] = key if stored else secrets.token_hex(16)
        return SecureCookieSession(session_json_serializer.loads(stored or "{}"))

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        response.vary.add("Cookie")
        if not session.modified:
            return
        key = request.environ["session.key"]
        if session:
            sessions.put(key, session_json_serializer.dumps(dict(session)))
            response.set_cookie("session", key, httponly=True, samesite="Lax", secure=request.is_secure)
        else:
            sessions.delete(key)
            response.delete_cookie("session")


app = Flask(__name__)
app.session_interface = StarlingSessions()


@app.get("/")
def show() -> dict[str, str]:
    return dict(session)


@app.put("/theme/<theme>")
def choose(theme: str) -> dict[str, str]:
    session["theme"] = theme
    return dict(session)


@app.delete("/")
def forget() -> dict[str, str]:
    session.clear()
    return {}


if __name__ == "__main__":
    app.run(port=int(os.environ.get("PORT", "8000")))
