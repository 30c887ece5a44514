import os
import sys
import uuid
from urllib.parse import urlsplit

if sys.argv[1] == "psycopg2":
    sys.modules["psycopg"] = None  # Django prefers psycopg 3, if it can import that

import django
from django.conf import settings
from django.db import connection, models, transaction

url = urlsplit(os.environ["DATABASE_URL"])
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": url.hostname, "PORT": url.port, "NAME": url.path[1:],
    "USER": url.username, "PASSWORD": url.password,
    "OPTIONS": {"server_side_binding": sys.argv[1] == "server_side_binding"},
}})
django.setup()

class Order(models.Model):
    state = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "orders"

data = os.environ["DATA"]
for id in 42, uuid.UUID(os.environ["UUID"]), "ord_9s6XK":
    for commit in False, True:
        with transaction.atomic(), connection.cursor() as cursor:
            order = Order.objects.get(id=1)
            order.state = str(id)
            PUBLISH
            order.save()
            transaction.set_rollback(not commit)
