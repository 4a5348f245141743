"""Stores MQTT telemetry, and serves a chart of each device. Run it with `python examples/telemetry.py`."""

import json
import os
import time
from datetime import datetime, timedelta, timezone

from flask import Flask, Response, abort
from paho.mqtt import client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

from starling import Client, InvalidRequest, StarlingError, make_key, split_key

POINTS = 200
UTC = timezone.utc  # noqa: UP017 (Python 3.10 has no datetime.UTC)
app = Flask(__name__)
client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
readings = client.ordered("readings")
# A redelivered message has the same key. It overwrites its first copy, and makes no sibling.
readings.ensure_overwriting(ttl=timedelta(days=30))


def group_of(device: str, moment: datetime) -> str:
    """A group lives on one set of replicas, so each day gets a new group."""
    return f"{device}:{moment:%Y-%m-%d}"


def subscribe(broker: mqtt.Client, *_: object) -> None:
    broker.subscribe("telemetry/+", qos=1)


def store(_broker: mqtt.Client, _data: object, message: mqtt.MQTTMessage) -> None:
    """paho acknowledges the message only after this function has returned."""
    try:
        reading = json.loads(message.payload)
        moment = datetime.fromtimestamp(reading["time"], UTC)
        key = make_key(group_of(message.topic.removeprefix("telemetry/"), moment), moment)
        value = json.dumps(float(reading["value"]), allow_nan=False)
    except (ValueError, TypeError, KeyError, OverflowError, OSError, RecursionError, InvalidRequest):
        app.logger.warning("dropped a malformed message on %r", message.topic)
        return
    while True:
        try:
            readings.put(key, value)
            return
        except StarlingError as error:
            app.logger.warning("retrying in a second: %s", error)
            time.sleep(1)


@app.get("/<device>")
def chart(device: str) -> Response:
    now, points = datetime.now(UTC), list[tuple[float, float]]()
    for day in [now, now - timedelta(days=1)]:
        if missing := POINTS - len(points):
            for entry in readings.range(make_key(group_of(device, day)), reverse=True, limit=missing):
                points.append((split_key(entry.key, str, datetime)[1].timestamp(), float(entry.text or "")))
    if not points:
        abort(404, "This device has no readings from today or yesterday.")
    times, values = zip(*reversed(points), strict=True)
    line = " ".join(f"{x:.0f},{y:.0f}" for x, y in zip(scale(times, 10, 790), scale(values, 290, 40), strict=True))
    svg = f"""<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 800 300">
      <text x="10" y="20">{len(values)} readings from {min(values):g} to {max(values):g}, latest {values[-1]:g}</text>
      <polyline points="{line}" fill="none" stroke="steelblue"/></svg>"""
    return Response(svg, mimetype="image/svg+xml", headers={"refresh": "5"})


def scale(numbers: tuple[float, ...], start: int, end: int) -> list[float]:
    low, span = min(numbers), max(numbers) - min(numbers)
    return [start + (number - low) / (span or 1) * (end - start) for number in numbers]


if __name__ == "__main__":
    # With a persistent session, the broker keeps the messages that this program has not acknowledged.
    broker = mqtt.Client(CallbackAPIVersion.VERSION2, client_id="starling-telemetry", clean_session=False)
    broker.on_connect, broker.on_message = subscribe, store
    broker.connect(os.environ.get("MQTT_HOST", "127.0.0.1"), int(os.environ.get("MQTT_PORT", "1883")))
    broker.loop_start()
    app.run(port=int(os.environ.get("PORT", "8001")))
