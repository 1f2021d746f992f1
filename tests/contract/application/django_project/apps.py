from django.apps import AppConfig


class ContractConfig(AppConfig):
    name = __package__
    label = "contract"
