"""Creates the table that stores fencing tokens and committed runs."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = [
        migrations.CreateModel(
            name="Fence",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("kind", models.CharField(max_length=4)),
                ("key", models.TextField()),
                ("digest", models.CharField(max_length=64)),
                ("run", models.CharField(max_length=64)),
                ("token", models.BigIntegerField()),
                ("used", models.DateField()),
            ],
            options={
                "default_permissions": (),
                "indexes": [models.Index(fields=["kind", "used"], name="uring_fence_age")],
                "constraints": [
                    models.UniqueConstraint(fields=("digest", "run"), name="uring_fence_unique")
                ],
            },
        ),
    ]
