from django.conf import settings
from django.db import models


class Effect(models.Model):
    name = models.TextField()


if "django_tenants" in settings.INSTALLED_APPS:
    from django_tenants.models import DomainMixin, TenantMixin

    class Tenant(TenantMixin):
        auto_create_schema = False

    class Domain(DomainMixin):
        pass
