from django.db import models


class Effect(models.Model):
    text = models.TextField()
    time = models.DateTimeField(null=True)


def effects(using="default"):
    return list(Effect.objects.using(using).order_by("pk").values_list("text", flat=True))
