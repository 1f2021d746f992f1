"""Creates the outbox table for changes of items."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("uring", "0002_outbox")]

    operations = [
        migrations.CreateModel(
            name="ItemOutbox",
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
                "db_table": "uring_item_outbox",
                "default_permissions": (),
                "indexes": [models.Index(fields=["claimed_until"], name="uring_item_outbox_claim")],
            },
        ),
    ]
