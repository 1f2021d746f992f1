"""The guide's NiceGUI page in Gradio, with its text in the session's state."""

import gradio
from fastapi import FastAPI  # noqa: F401 - the guide's line uses it


def louder(text):
    return f"{text}!", f"{text}!"


with gradio.Blocks() as demo:
    state = gradio.State("Hello")
    label = gradio.HTML("Hello")
    gradio.Button("Louder").click(louder, state, [state, label], trigger_mode="multiple")
