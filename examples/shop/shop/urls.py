from django.urls import path

from . import views

urlpatterns = [
    path("customers/<slug:name>", views.customer),
    path("customers/<slug:name>/orders", views.order),
    path("orders/<int:order_id>/payment", views.payment),
    path("readyz", views.ready),
]
