"""Users with unique e-mail addresses. `unique_email.py ID ADDRESS` saves a user, and `unique_email.py ID` deletes."""

import os
import sys

from starling import Actions, Client, Fetched

client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
users = client.strict("users")
emails = client.strict("emails")


def set_email(user_id: str, address: str) -> bool:
    """Creates the user, or changes the user's address. Returns False if another user has the address."""
    email = address.strip().lower()

    def decide(values: list[Fetched], t: Actions) -> bool:
        user, owner = values
        if owner.exists:
            return owner.text == user_id
        if user.exists:
            t.delete(emails, user.json["email"])
        t.put(emails, email, user_id)
        t.put(users, user_id, {**(user.json or {}), "email": email})
        return True

    return client.transact_with([(users, user_id), (emails, email)], decide)


def delete_user(user_id: str) -> None:
    def decide(values: list[Fetched], t: Actions) -> None:
        (user,) = values
        if user.exists:
            t.delete(emails, user.json["email"])
            t.delete(users, user_id)

    client.transact_with([(users, user_id)], decide)


if __name__ == "__main__":
    if len(sys.argv) == 2:
        delete_user(sys.argv[1])
    elif len(sys.argv) != 3:
        sys.exit(__doc__)
    elif not set_email(sys.argv[1], sys.argv[2]):
        sys.exit("another user has this address")
