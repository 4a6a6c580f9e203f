// An operator's round through every page of the console.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import {
  background, children, confirm, CONSOLE, ctl, finish, logIn, open, page, picture, pidOf, press, psql, REDOUBT_BIN, row, see, startNode, WORK,
} from './driver.mjs';

const HOSTILE = '<img src=x>';
async function drag(chart, from, to) {
  const area = page.locator('.u-over').nth(chart);
  await area.hover();
  const { x, y, width } = await area.boundingBox();
  await page.mouse.move(x + from * width, y + 20);
  await page.mouse.down();
  await page.mouse.move(x + to * width, y + 20, { steps: 4 });
  await page.mouse.up();
  await page.mouse.move(0, 0);
  await see('Zoom out');
}
async function divideBy(dimension, ...names) {
  await press(dimension);
  await see(dimension, '[aria-pressed=true]');
  for (const name of names) await see(name, '.legend');
  assert.equal(await page.locator('img').count(), 0);
}

await page.goto(`http://${CONSOLE}/`);
await logIn('nobody');
await see('role "nobody" does not exist');
await picture('login');
await logIn('postgres');

psql('CREATE ROLE plain LOGIN; CREATE TABLE "<img src=x>" AS SELECT 1 AS v');
background('psql', ['-X'], 'BEGIN; UPDATE "<img src=x>" SET v = 2; SELECT pg_sleep(600);\n');
await see('SELECT pg_sleep($1)', 'td');
background('psql', ['-Xc', 'DELETE FROM "<img src=x>" WHERE v <> 4711']);
await press('Plan', row('DELETE FROM "<img src=x>"'));
await see('Seq Scan on "<img src=x>"', 'pre');
assert.equal(await page.locator('img').count(), 0);
assert.doesNotMatch(await page.textContent('body'), /4711/);
await picture('plan');
await press('Close');

psql('CREATE TABLE counted AS SELECT generate_series(1, 3) AS v');
psql(`CREATE ROLE "${HOSTILE} role" LOGIN; CREATE INDEX "${HOSTILE} index" ON counted (v)`);
psql(`CREATE DATABASE "<img src>  db"`);
psql('SELECT v FROM counted;'.repeat(7));
await see(/FROM counted7([\d.]+ m?s){2}3postgres/, 'tr');
const { instances } = ctl('status');
const reader = instances.find(instance => instance.role === 'reader');
for (const application of [`${HOSTILE} app`, '__proto__']) {
  psql('SELECT pg_sleep(2) AS on_reader', '-d', `port=${reader.port} user='${HOSTILE} role' application_name='${application}'`);
}
await divideBy('Statement', `DELETE FROM "${HOSTILE}"`, 'on_reader');
await divideBy('Role', 'postgres', `${HOSTILE} role`);
await divideBy('Application', `${HOSTILE} app`, '__proto__');
await divideBy('Client', '127.0.0.1');
await divideBy('Instance', 'instance-1', 'instance-2');
await divideBy('Wait', 'Lock:transactionid');
// A chart's caption shows only the latest seconds, so statements must keep finishing.
psql('CREATE TABLE ticks ()');
background('psql', ['-X'], 'INSERT INTO ticks DEFAULT VALUES \\watch 0.2\n');
for (const reading of [/Memory[\d.]+ [MG]B/, /Reader lag[\d.]+ m?s/, /Free disk[\d.]+ [MGT]B/]) await see(reading, 'figure');
for (const chart of ['Commits per second', 'Statement latency', 'Commit latency', 'Processor', 'Cache hits', 'Storage reads per second',
  'Connections', 'Errors per second', 'Deadlocks per second']) {
  await see(new RegExp(`${chart}\\d`), 'figure');
}
await see(/Latency percentilesp50 [\d.]+ m?sp95 [\d.]+ m?sp99 [\d.]+ m?s/, 'figure');
await picture('load');
children.pop().kill();

const topSql = page.locator('section', { has: page.getByRole('heading', { name: 'Top SQL' }) });
const seeFirst = hasText => topSql.locator('tr:nth-child(2)', { hasText }).waitFor();
const search = page.getByLabel('Search statements');
psql('SELECT generate_series(1, 5000) AS many');
await press('Rows/call');
await see('Rows/call', 'th[aria-sort=descending]');
await seeFirst('AS many');
await press('Calls');
await see('Calls', 'th[aria-sort=descending]');
// The page is drawn again between the keys.
await search.pressSequentially('COUNTED');
await seeFirst('SELECT v FROM counted');
await topSql.getByText('AS many').waitFor({ state: 'detached' });
await page.keyboard.press('Home');
await page.keyboard.type(`${HOSTILE} `, { delay: 300 });
assert.equal(await search.inputValue(), `${HOSTILE} COUNTED`);
await search.fill(`${HOSTILE} nowhere`);
await see('No statement of this period matches');
assert.equal(await page.locator('img').count(), 0);
await search.fill('');
await press('Sessions');
await see('Sessions', 'th[aria-sort=descending]');

// The left of the period is before the cluster's start.
await drag(1, 0.05, 0.2);
await see('No statement was recorded');
await press('Zoom out');
await see('Drag over');
await drag(0, 0.3, 0.999);
await see('on_reader', 'td');
await picture('narrowed');
await press('5 min');

await open('Sizes');
await see(`public.${HOSTILE} index`, 'td');
await see(psql("SELECT 'public.counted' || pg_size_pretty(pg_total_relation_size('counted'))"), 'tr');
assert.equal(await page.locator('img').count(), 0);
await picture('sizes');
await page.getByLabel('Sizes of').selectOption('<img src>  db');
await see('This database has no tables');
await open('Load');

await press('Log out');
await logIn('plain');
await see('Top SQL');
assert.doesNotMatch(await page.textContent('body'), /pg_sleep|DELETE/);
await open('Events');
await see('This page is for members of pg_monitor');
await open('Sessions');
await see('<insufficient privilege>');
assert.doesNotMatch(await page.textContent('body'), /pg_sleep|DELETE/);
await press('Log out');
await logIn('postgres');

await open('Sessions');
await see(`blocked by ${psql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'")}`);
await see(/^[1-9][\d.]* [kM]B$/, 'td');
await picture('sessions');
await press('Cancel', row('blocks 1 session'));
assert.equal(psql('TABLE "<img src=x>"'), '1');
await confirm('has ended');
await see('0 blocked');
await press('Terminate', row('(aborted)'));
await confirm('is terminated');

await open('Cluster');
await see('node 3 up', '.chip.good');
process.kill(pidOf('node-3'), 'SIGKILL');
await see('node 3 down', '.chip.bad');
await see('Writes survive 1 more failure');
await picture('cluster');
await open('Events');
await see('storage node 3 is down', 'td');
startNode(3);
await see('storage node 3 is up again', 'td');
await open('Cluster');
await see('node 3 up', '.chip.good');

const { proven } = ctl('backup', 'drill');
await open('Backups');
await page.getByTitle(proven.time).first().waitFor();
await press('Take snapshot');
await page.getByLabel('Name').fill('before-migration');
await confirm('is at LSN');
await see('before-migration', 'td');
await picture('backups');
await press('Clone');
await page.getByLabel('New directory').fill(`${WORK}/clone`);
await confirm('is ready');
assert(existsSync(`${WORK}/clone/postgresql.conf`));

await open('Branches');
await press('Create branch');
await page.getByLabel('Name').fill('pr-42');
await page.getByLabel('Init script').fill('CREATE TABLE made_by_init ()');
await confirm('Connect as postgres@pr-42');
await see('init script', '.chip');
await picture('branches');
await press('Reset', row('pr-42'));
await confirm('is reset');
await press('Drop', row('pr-42'));
await confirm('is dropped');
await see('There are none.');

await open('Cluster');
await press('Fail over');
await confirm('The answer was lost', 'warn');
await logIn('postgres');
await see('postgres on writer instance-2');
assert.equal(psql('SHOW redoubt.instance'), 'instance-2');

await open('Events');
for (const event of [
  /Failoverinstance-1stepping down/, /Failoverinstance-2promoted/, /Restartinstance-1started as a reader/,
  /Repairinstance-1storage node 3 is down/, /Backupinstance-1created snapshot "before-migration"/, /a drill has proven the archive/,
]) await see(event, 'tr');
await picture('events');
await press('Failover');
await row('storage node 3').first().waitFor({ state: 'detached' });
await press('Load', row('promoted'));
await see('Zoom out');
await see(/Failoverinstance-2promoted/, 'tr');
await press('1 hour');
await divideBy('Instance', 'instance-1', 'instance-2');
await press('Plan', row(`DELETE FROM "${HOSTILE}"`));
await see(`Seq Scan on "${HOSTILE}"`, 'pre');
await press('Close');
await press('5 min');
await see('5 min', '[aria-pressed=true]');
await picture('after-failover');

psql(`CREATE TABLE bulk AS SELECT g, md5(g::text) FROM generate_series(1, 2000) g`);
background('psql', ['-X'], 'BEGIN \\; CREATE TABLE copied AS SELECT a.* FROM bulk a, bulk b \\; ROLLBACK \\watch 0.01\n');
await open('Events');
await press('Throttling');
await see(/Throttlinginstance-2writes are throttled/, 'tr');
children.pop().kill();

// The index no longer matches its table once the function changes.
const defineKey = value => psql(`CREATE OR REPLACE FUNCTION key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN ${value}; END'`);
defineKey(1);
psql(`CREATE EXTENSION amcheck; CREATE INDEX "${HOSTILE} damaged" ON counted (key(v))`);
defineKey(2);
psql(`DO $$BEGIN PERFORM bt_index_check('"${HOSTILE} damaged"', true); EXCEPTION WHEN data_corrupted THEN END$$`);
await open('Load');
await see(/StorageDamaged/, 'a');
await open('Cluster');
await see(`lacks matching index tuple within index "${HOSTILE} damaged"`, 'td');
assert.equal(await page.locator('img').count(), 0);
await picture('damaged');
psql(`DROP INDEX "${HOSTILE} damaged"`);
execFileSync(REDOUBT_BIN, ['ctl', 'check', '-D', `${WORK}/data`]);
await page.getByRole('heading', { name: 'Damaged data' }).waitFor({ state: 'detached' });

await finish();
