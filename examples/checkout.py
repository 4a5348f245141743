"""A shop whose orders reserve all their articles, or none. After a crash, send the same order again."""

import json
import os

from flask import Flask, request
from flask.typing import ResponseReturnValue

from starling import (
    Actions,
    Client,
    ConditionNotMet,
    Fetched,
    InvalidRequest,
    NameInUse,
    OutcomeUnknown,
    OutOfBounds,
    Unavailable,
)

FIRST_STOCK = {"figs": 1000, "tea": 1000, "saffron": 5}

app = Flask(__name__)
client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
stock, orders = client.strict("stock"), client.ordered_strict("orders")


@app.put("/orders/<customer>/<number>")
def place_order(customer: str, number: str) -> ResponseReturnValue:
    key, articles = f"{customer}/{number}", request.get_json(force=True)
    if not (articles and isinstance(articles, dict) and all(type(n) is int and n > 0 for n in articles.values())):
        return {"error": "an order maps articles to positive quantities"}, 400
    # A repeated transaction must have the same actions in the same order.
    items, order = sorted(articles.items()), json.dumps(articles, sort_keys=True)
    try:
        # The name gives a repeated order its first outcome, even while the first request is still under way.
        with client.transaction(name=f"order/{key}") as t:
            for article, quantity in items:
                t.add(stock, article, -quantity, min=0)
            t.put(orders, key, order, if_absent=True)
    except (OutOfBounds, ConditionNotMet, NameInUse) as error:
        # A name expires. After that, a repeated order fails, and the stored order tells whether it was placed.
        stored = orders.get(key).text
        if stored is None and isinstance(error, OutOfBounds) and error.action is not None:
            return {"sold_out": items[error.action][0]}, 409
        if stored != order:
            return {"error": "another order has this number"}, 422
    return {"placed": key}


@app.get("/stock")
def show_stock() -> ResponseReturnValue:
    values = client.snapshot((stock, article) for article in FIRST_STOCK)
    return {article: int(read.text or 0) for article, read in zip(FIRST_STOCK, values, strict=True)}


@app.errorhandler(InvalidRequest)
def refuse(error: Exception) -> ResponseReturnValue:
    return {"error": str(error)}, 400


@app.errorhandler(OutcomeUnknown)
@app.errorhandler(Unavailable)
def ask_for_retry(error: Exception) -> ResponseReturnValue:
    app.logger.warning("%s", error)
    return {"error": "send the same request again"}, 503


def fill_stock(values: list[Fetched], t: Actions) -> None:
    for (article, quantity), read in zip(FIRST_STOCK.items(), values, strict=True):
        if not read.exists:
            t.put(stock, article, str(quantity))


if __name__ == "__main__":
    client.transact_with([(stock, article) for article in FIRST_STOCK], fill_stock, timeout=60)
    app.run(port=int(os.environ.get("PORT", "8002")))
