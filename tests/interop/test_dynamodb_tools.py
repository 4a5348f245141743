"""Data tools on tables: SQLAlchemy with the dialect of pydynamodb, and awswrangler."""

import os

import awswrangler
import pytest
import sqlalchemy
from boto3 import Session
from boto3.dynamodb.conditions import Attr, Key
from sqlalchemy import orm

from cluster import Cluster
from dynamodb import ANY_ACCESS_KEY, REGION, all_items, create_table, fill, get, index

# `name` and `status` are reserved words. The notes make the table larger than one page.
PEOPLE = [
    {"p": p, "s": s, "name": f"{p}{s}", "status": "new" if s else "old", "note": "x" * 200_000}
    for p in "ab"
    for s in range(4)
]
NAMES = [person["name"] for person in PEOPLE]

pytestmark = pytest.mark.filterwarnings("ignore:Attempting DynamoDB Scan", "ignore::DeprecationWarning:pydynamodb")


class Model(orm.DeclarativeBase):
    pass


class Book(Model):
    __tablename__ = "books"
    # DynamoDB does not say how many items a statement has deleted.
    __mapper_args__ = {"confirm_deleted_rows": False}
    p = sqlalchemy.Column(sqlalchemy.String, primary_key=True)
    s = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    name = sqlalchemy.Column(sqlalchemy.String)
    copies = sqlalchemy.Column(sqlalchemy.Integer)


@pytest.fixture(scope="module")
def url():
    """These tools make their own clients, so the environment points every service at the node."""
    with Cluster(1) as cluster, pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        patch.setenv("AWS_ENDPOINT_URL", cluster.urls[0])
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("no_proxy", "*")
        yield cluster.urls[0]


@pytest.fixture(scope="module")
def people(url):
    types = {"p": "S", "s": "N"}
    table = create_table(url, "ps", types, name="people", GlobalSecondaryIndexes=[index("inverse", "s", "p")])
    fill(table, PEOPLE)
    return table


@pytest.fixture(scope="module")
def engine(url):
    """The dialect reads the region from the host of the URL."""
    login = f"{ANY_ACCESS_KEY['id']}:{ANY_ACCESS_KEY['secret']}"
    engine = sqlalchemy.create_engine(f"dynamodb://{login}@{REGION}?endpoint_url={url}", pool_pre_ping=True)
    yield engine
    engine.dispose()


@pytest.fixture(scope="module")
def session(url):
    return Session(ANY_ACCESS_KEY["id"], ANY_ACCESS_KEY["secret"], region_name=REGION)


def test_sqlalchemy_finds_tables_and_their_keys(engine, people):
    inspector = sqlalchemy.inspect(engine)
    assert "people" in inspector.get_table_names()
    assert [column["name"] for column in inspector.get_columns("people")] == ["p", "s"]
    assert not inspector.has_table("absent")


def test_sqlalchemy_reads_with_text_across_pages_and_from_an_index(engine, people):
    def names(text, **parameters):
        with engine.connect() as connection:
            return connection.execute(sqlalchemy.text(text), parameters).scalars().all()

    assert sorted(names('SELECT "name" FROM people')) == NAMES
    assert names('SELECT "name" FROM people WHERE p = :p AND s > :s ORDER BY s DESC', p="b", s=1) == ["b3", "b2"]
    assert names('SELECT "name" FROM "people"."inverse" WHERE s = :s', s=2) == ["a2", "b2"]
    assert names("""SELECT "name" FROM people WHERE p IN ['a'] AND begins_with("status", 'o')""") == ["a0"]


def test_the_orm_of_sqlalchemy_adds_finds_changes_and_deletes_objects(url, engine):
    books = create_table(url, "ps", {"p": "S", "s": "N"}, name="books")
    with orm.Session(engine) as session:
        session.add_all(Book(p="ann", s=s, name=f"Ann's {s}", copies=s) for s in range(3))
        session.commit()
        assert get(books, {"p": "ann", "s": 1}) == {"p": "ann", "s": 1, "name": "Ann's 1", "copies": 1}

        query = sqlalchemy.select(Book).where(Book.p == "ann", Book.s != 1).order_by(Book.s.desc())
        last, first = session.scalars(query)
        assert (last.name, first.name) == ("Ann's 2", "Ann's 0")
        last.copies += 5
        session.get(Book, ("ann", 1)).name = "renamed"
        session.delete(first)
        session.commit()
    assert [(item["name"], item["copies"]) for item in all_items(books.scan)] == [("renamed", 1), ("Ann's 2", 7)]


def test_awswrangler_reads_a_partiql_query_across_pages(session, people):
    def read(query, **options):
        return awswrangler.dynamodb.read_partiql_query(query, boto3_session=session, **options)

    assert read("SELECT * FROM people").sort_values("name").to_dict("records") == PEOPLE
    assert len(list(read("SELECT p FROM people", chunked=True))) == 2
    found = read('SELECT "name" FROM people WHERE p = ? AND s >= ?', parameters=["a", 2])
    assert found.to_dict("list") == {"name": ["a2", "a3"]}


@pytest.mark.parametrize(
    ("selection", "expected"),
    [
        ({"partition_values": ["a"], "sort_values": [1]}, ["a1"]),
        ({"partition_values": ["a", "b"], "sort_values": [1, 2]}, ["a1", "b2"]),
        ({"key_condition_expression": Key("p").eq("b")}, NAMES[4:]),
        ({"key_condition_expression": Key("s").eq(3), "index_name": "inverse"}, ["a3", "b3"]),
        ({"filter_expression": Attr("s").gt(2)}, ["a3", "b3"]),
        ({"filter_expression": "status = :old", "expression_attribute_values": {":old": "old"}}, ["a0", "b0"]),
        ({"allow_full_scan": True}, NAMES),
    ],
    ids=["get", "batch", "query", "index", "filter", "reserved word in a filter", "scan"],
)
def test_awswrangler_reads_columns_whose_names_are_reserved_words(session, people, selection, expected):
    """awswrangler finds each reserved word in an error message, and repeats the call with a placeholder."""
    columns = ["name", "p", "status"]
    found = awswrangler.dynamodb.read_items("people", columns=columns, boto3_session=session, **selection)
    assert sorted(found.columns) == columns
    assert sorted(found["name"]) == expected
