from django.apps import AppConfig


class Config(AppConfig):
    name = "tests.long.shop"
    label = "long_test"
