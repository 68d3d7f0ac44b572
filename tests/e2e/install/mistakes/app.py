"""A Flask application that needs a variable, and may load slowly or answer with errors."""

import os
import time

from flask import Flask

time.sleep(int(os.environ["LOAD_SECONDS"]))
app = Flask(__name__)
app.secret_key = os.environ["SECRET_KEY"]


@app.get("/")
def home():
    return "ok"


@app.post("/notes")
def notes():
    return "saved", int(os.environ["STATUS"])
