"""Django: its own applications' migrations both ways, relations, deferred keys, iterators, inspectdb, flush."""
import io
import os
import unittest

import django
from django.conf import settings
from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.db.models import Count, Window
from django.db.models.functions import Rank, TruncYear

settings.configure(
    SECRET_KEY="for a test",
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ["contenttypes", "auth", "sessions", "sites", "postgres"]],
)
django.setup()
from django.contrib.auth.models import Group, Permission, User

call_command("migrate")
users = User.objects.bulk_create(User(username=f"Émile {n}") for n in range(200))
group, _ = Group.objects.get_or_create(name="editors")
group.user_set.add(*users[:50])
group.permissions.add(Permission.objects.get(codename="add_user"))
assert users[0].has_perm("auth.add_user") and not users[50].has_perm("auth.add_user")
assert Group.objects.annotate(size=Count("user")).get().size == 50
assert len(list(User.objects.filter(username__icontains="émile").iterator(chunk_size=30))) == 200
assert User.objects.annotate(rank=Window(Rank(), order_by="-id")).filter(rank=1).get() == users[-1]
assert sum(row["n"] for row in User.objects.values(year=TruncYear("date_joined")).annotate(n=Count("*"))) == 200

with transaction.atomic():
    User.groups.through.objects.create(user_id=1000, group=group)
    User.objects.update_or_create(id=1000, defaults={"username": "later"})
    connection.check_constraints()
with unittest.TestCase().assertRaises(IntegrityError), transaction.atomic():
    User.groups.through.objects.create(user_id=1001, group=group)
assert group.delete()[0] == 53

call_command("inspectdb", stdout=(models := io.StringIO()))
assert "group = models.ForeignKey(AuthGroup" in models.getvalue() and "Unable to" not in models.getvalue()
call_command("flush", interactive=False)
assert User.objects.create(username="first").id == 1
call_command("migrate", "contenttypes", "zero")
