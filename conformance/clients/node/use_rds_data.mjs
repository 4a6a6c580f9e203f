// Every operation and type of the Data API.
import assert from 'node:assert/strict';
import { DatabaseErrorException, RDSData } from '@aws-sdk/client-rds-data';

const { DATA_API_URL: endpoint, DATA_API_ACCESS_KEY_ID: accessKeyId, DATA_API_SECRET_ACCESS_KEY, PGDATABASE: database } = process.env;
assert(endpoint && accessKeyId);
const connect = secretAccessKey => new RDSData({ endpoint, region: 'local', credentials: { accessKeyId, secretAccessKey } });
const client = connect(DATA_API_SECRET_ACCESS_KEY);
const where = { resourceArn: 'arn:aws:rds:local:0:cluster:test', secretArn: 'arn:aws:secretsmanager:local:0:secret:test', database };
const run = (sql, more) => client.executeStatement({ ...where, sql, ...more });
const echo = async (value, typeHint) => (await run('SELECT :v', { parameters: [{ name: 'v', value, typeHint }] })).records[0][0];

for (const value of [{ isNull: true }, { booleanValue: true }, { longValue: 2 ** 53 - 1 }, { doubleValue: 2 }, { doubleValue: NaN },
  { stringValue: "é'" }, { blobValue: Uint8Array.of(0, 255) }]) {
  assert.deepEqual(await echo(value), value);
}
for (const [hint, given, stringValue] of [['DATE', '2024-2-9', '2024-02-09'], ['TIME', '1:2', '01:02:00'], ['DECIMAL', '01.50', '1.50'],
  ['TIMESTAMP', '2024-2-9', '2024-02-09 00:00:00'], ['JSON', '[1]', '[1]'], ['UUID', '0'.repeat(32), '00000000-0000-0000-0000-000000000000']]) {
  assert.deepEqual(await echo({ stringValue: given }, hint), { stringValue });
}

await run('CREATE TABLE items (id int PRIMARY KEY)');
const parameterSets = [1, 2].map(longValue => [{ name: 'id', value: { longValue } }]);
for (const end of ['rollbackTransaction', 'commitTransaction']) {
  const { transactionId } = await client.beginTransaction(where);
  await client.batchExecuteStatement({ ...where, transactionId, parameterSets, sql: 'INSERT INTO items VALUES (:id)' });
  await client[end]({ ...where, transactionId });
}
const { records, columnMetadata } = await run('SELECT array_agg(id ORDER BY id) FROM items', { includeResultMetadata: true });
assert.deepEqual([records, columnMetadata[0].typeName], [[[{ arrayValue: { longValues: [1, 2] } }]], '_int4']);

await assert.rejects(run('INSERT INTO items VALUES (1)'), DatabaseErrorException);
await assert.rejects(connect('wrong').beginTransaction(where), { name: 'InvalidSignatureException' });
await assert.rejects(echo({ stringValue: 'x'.repeat(5e6) }), /4 MiB/);
client.destroy();
