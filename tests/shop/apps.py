from django.apps import AppConfig


class Config(AppConfig):
    name = "tests.shop"
    label = "long_test"
