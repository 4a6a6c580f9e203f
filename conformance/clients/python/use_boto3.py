"""Every operation and type of the Data API."""
import json
import math
import os

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

ARNS = dict(resourceArn="arn:aws:rds:local:0:cluster:test", secretArn="arn:aws:secretsmanager:local:0:secret:test")
WHERE = dict(ARNS, database=os.environ["PGDATABASE"])


def connect(secret):
    return boto3.client("rds-data", endpoint_url=os.environ["DATA_API_URL"], region_name="local", config=Config(proxies={}),
                        aws_access_key_id=os.environ["DATA_API_ACCESS_KEY_ID"], aws_secret_access_key=secret)


client = connect(os.environ["DATA_API_SECRET_ACCESS_KEY"])


def run(sql, by=client, **more):
    return by.execute_statement(sql=sql, **WHERE, **more)


def row(sql, **more):
    return run(sql, **more)["records"][0]


def fails(name, words, sql, **more):
    try:
        run(sql, **more)
    except ClientError as error:
        assert error.response["Error"]["Code"] == name and words in str(error), error
    else:
        raise AssertionError(f"{sql} did not fail")


for value in [{"isNull": True}, {"booleanValue": False}, {"longValue": -2**63}, {"doubleValue": 0.1 + 0.2}, {"doubleValue": 5e-324},
              {"doubleValue": math.inf}, {"stringValue": "é'); SELECT :v --"}, {"blobValue": bytes(range(256))}]:
    assert row("SELECT :v, :v", parameters=[dict(name="v", value=value)]) == [value, value], value
for hint, name, text in [("DATE", "date", "2024-02-29"), ("TIME", "time", "01:02:03.5"), ("DECIMAL", "numeric", "1.50"),
                         ("TIMESTAMP", "timestamp", "2024-02-29 01:02:03"), ("JSON", "json", '{"a":  1}'),
                         ("UUID", "uuid", "00000000-0000-0000-0000-00000000000a")]:
    got = run("SELECT :v", parameters=[dict(name="v", value={"stringValue": text}, typeHint=hint)], includeResultMetadata=True)
    assert (got["records"], got["columnMetadata"][0]["typeName"]) == ([[{"stringValue": text}]], name), got

two = [dict(name="v", value={"longValue": 2})]
assert row("SELECT ':x' || $$:y$$ /* :z */ || :v::text, (ARRAY[1,:v,3])[2:n] FROM abs(3) n WHERE 2=:v LIMIT:v", parameters=two) == [
    {"stringValue": ":x:y2"}, {"arrayValue": {"longValues": [2, 3]}}]
assert row("SELECT :1, :2", parameters=[dict(name=str(n), value={"longValue": n}) for n in (2, 1)]) == [{"longValue": 1}, {"longValue": 2}]
assert [field["arrayValue"] for field in row("SELECT '{a,NULL}'::text[], '{t}'::bool[], '{0.1}'::real[], '{}'::int[]")] == [
    {"stringValues": ["a", None]}, {"booleanValues": [True]}, {"doubleValues": [0.1]}, {"longValues": []}]
assert row("SELECT timestamptz '2024-01-01 03:00+02'") == [{"stringValue": "2024-01-01 01:00:00"}]
assert row("SELECT 1.5, 2::numeric, 3::int8", resultSetOptions=dict(decimalReturnType="DOUBLE_OR_LONG", longReturnType="STRING")) == [
    {"doubleValue": 1.5}, {"longValue": 2}, {"stringValue": "3"}]
assert row("SHOW application_name") == [{"stringValue": "Data API"}]

run("CREATE TABLE items (id serial PRIMARY KEY, price numeric(7, 2))")
batch = client.batch_execute_statement(sql="INSERT INTO items (price) VALUES (:v) RETURNING id", parameterSets=[two, two], **WHERE)
assert batch["updateResults"] == [{"generatedFields": [{"longValue": id}]} for id in (1, 2)], batch
id, price = run("TABLE items", includeResultMetadata=True)["columnMetadata"]
assert (id["tableName"], id["nullable"], id["isAutoIncrement"], price["precision"], price["scale"]) == ("items", 0, True, 7, 2)
for end in client.rollback_transaction, client.commit_transaction:
    transaction = client.begin_transaction(**WHERE)["transactionId"]
    assert run("DELETE FROM items WHERE id = 1", transactionId=transaction)["numberOfRecordsUpdated"] == 1
    end(transactionId=transaction, **ARNS)
assert json.loads(run("TABLE items", formatRecordsAs="JSON")["formattedRecords"]) == [{"id": 2, "price": "2.00"}]

fails("TransactionNotFoundException", "not found", "SELECT 1", transactionId=transaction)
fails("DatabaseErrorException", "SQLState: 42P01", "TABLE absent")
fails("DatabaseErrorException", "22021", "SELECT :v", parameters=[dict(name="v", value={"stringValue": "\0"})])
fails("UnsupportedResultException", "multidimensional", "SELECT ARRAY[[1]]")
fails("InvalidSignatureException", "does not match", "SELECT 1", by=connect("wrong"))
fails("BadRequestException", "4 MiB", "SELECT :v", parameters=[dict(name="v", value={"stringValue": "x" * 20_000_000})])
