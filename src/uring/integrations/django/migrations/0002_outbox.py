"""Creates the outbox table for timer changes."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("uring", "0001_initial")]

    operations = [
        migrations.CreateModel(
            name="Outbox",
            fields=[
                ("digest", models.CharField(max_length=64, primary_key=True, serialize=False)),
                ("change_id", models.CharField(max_length=32)),
                ("prefix", models.TextField()),
                ("timers", models.TextField()),
                ("name", models.TextField()),
                ("record", models.TextField(null=True)),
                ("replaces", models.BooleanField()),
                ("keep", models.BigIntegerField(null=True)),
                ("called", models.BigIntegerField()),
                ("committed", models.BigIntegerField(null=True)),
                ("created", models.BigIntegerField()),
                ("claimed_until", models.BigIntegerField()),
            ],
            options={
                "default_permissions": (),
                "indexes": [models.Index(fields=["claimed_until"], name="uring_outbox_claim")],
            },
        ),
    ]
