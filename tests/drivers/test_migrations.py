"""Tools that generate migrations from models, apply them, and take them back."""

import sys

import pytest

from program_clients import run_psql

pytestmark = pytest.mark.full

TABLES = """
from sqlalchemy import *
from sqlalchemy.dialects.postgresql import JSONB
target_metadata = MetaData()
Table("team", target_metadata, Column("id", Integer, primary_key=True), Column("name", String(40), unique=True))
Table(
    "player", target_metadata, Column("id", BigInteger, Identity(), primary_key=True), Column("facts", JSONB),
    Column("team", ForeignKey("team.id", ondelete="CASCADE"), index=True), CheckConstraint("id > 0", name="positive"),
    Column("nick", String, comment="short"), Column("goals", Integer, server_default="0"),
)
"""
MORE_COLUMNS = """
    BigInteger, nullable=False), Column("since", DateTime(timezone=True), server_default=func.now()),
    UniqueConstraint("team", "nick", name="one_nick"), Index("by_goals", "goals", unique=True
"""


def test_alembic(either, run, tmp_path):
    def alembic(*arguments):
        return run(sys.executable, "-m", "alembic", *arguments, PGOPTIONS="-c search_path=league")

    run_psql(either, "CREATE SCHEMA league; CREATE TABLE not_in_league (n int)")
    alembic("init", "scripts")
    settings, script = tmp_path / "alembic.ini", tmp_path / "scripts/env.py"
    settings.write_text(settings.read_text().replace("driver://user:pass@localhost/dbname", either.url()))
    template = script.read_text()
    for goals, tables in enumerate([TABLES, TABLES.replace('Integer, server_default="0"', MORE_COLUMNS)]):
        script.write_text(template.replace("target_metadata = None", tables))
        alembic("revision", "--autogenerate")
        alembic("upgrade", "head")
        assert "No new upgrade operations" in alembic("check")
        run_psql(either, f"INSERT INTO league.player (goals) VALUES ({goals})")
    assert run_psql(either, "SELECT id FROM league.player WHERE since <= now() ORDER BY id").split() == ["1", "2"]
    run_psql(either, "DROP TABLE not_in_league")
    alembic("downgrade", "base")
    assert run_psql(either, "\\dt league.*") == "league|alembic_version|table|admin"


MODELS = """
from django.db.models import *
class Book(Model):
    title = CharField(max_length=40, unique=True)
    owner = ForeignKey("auth.User", CASCADE, null=True)
    readers = ManyToManyField("auth.Group")
    facts = JSONField(default=dict)
    pages = PositiveIntegerField(default=1)
"""
MORE_FIELDS = """
    added = DateTimeField(auto_now=True)
    loan = DurationField(null=True)
    class Meta:
        constraints = [UniqueConstraint(fields=["owner", "pages"], name="one_size")]
"""
QUERIES = """
from datetime import timedelta
from django.db import transaction
from django.db.models import *
ada, books = User.objects.create_user("ada"), Book.objects
new = [Book(title=f"b{n}", owner=ada, pages=n, facts={"n": n, "a": ["x"]}, loan=timedelta(n)) for n in (2, 9, 10)]
books.bulk_create(new)[0].readers.add(Group.objects.create(name="all"))
books.bulk_create([Book(title="b2", pages=3)], update_conflicts=True, unique_fields=["title"], update_fields=["pages"])
books.update_or_create(title="old", defaults={"pages": 5})
with transaction.atomic():
    books.bulk_update(list(books.select_for_update()), ["facts", "loan"])
assert books.get(facts__n__gt=9).facts == {"n": 10, "a": ["x"]}
assert books.filter(facts__contains={"a": ["x"]}, facts__has_key="n", facts__a__0="x").count() == 3
assert books.filter(facts__n__in=[2, 9], title__istartswith="B", readers__isnull=True).count() == 1
assert books.aggregate(p=Sum("pages"), l=Sum("loan")) == {"p": 27, "l": timedelta(21)}
ada.delete()
"""


def test_django(either, run, tmp_path):
    def manage(*arguments):
        return run(sys.executable, "manage.py", *arguments, PGOPTIONS="-c search_path=library")

    run_psql(either, "CREATE SCHEMA library")
    run(sys.executable, "-m", "django", "startproject", "project", ".")
    manage("startapp", "shelf")
    with (tmp_path / "project/settings.py").open("a") as settings:
        print("INSTALLED_APPS += ['shelf']", file=settings)
        print("DATABASES['default'] = {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'raftduck'}", file=settings)
    changed = MODELS.replace("40", "80").replace("PositiveInteger", "BigInteger") + MORE_FIELDS
    for models, code in (MODELS, "Book.objects.create(title='old')"), (changed, QUERIES):
        (tmp_path / "shelf/models.py").write_text(models)
        manage("makemigrations", "--no-input")
        manage("migrate")
        manage("shell", "--command", code)
    assert "title = models.CharField(unique=True, max_length=80)" in manage("inspectdb", "shelf_book")
    manage("dumpdata", "shelf", "--output", "rows.json")
    manage("flush", "--no-input")
    manage("loaddata", "rows.json")
    assert run_psql(either, "SELECT title, pages FROM library.shelf_book") == "old|5"
    manage("migrate", "shelf", "zero")
    assert run_psql(either, "\\dt library.shelf*") == ""
