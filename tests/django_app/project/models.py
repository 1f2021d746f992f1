from django.db import models


class Effect(models.Model):
    text = models.TextField()


def effects(using="default"):
    return list(Effect.objects.using(using).order_by("pk").values_list("text", flat=True))
