// What the console must get right when something is wrong. The arguments name the cases to run; by default all run.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import {
  background, confirm, CONSOLE, ctl, finish, logIn, open, page, picture, pidOf, press, psql, REDOUBT_BIN, row, see, startNode, WORK,
} from './driver.mjs';

const ZONED_TIME = /^\w+ \d+, \d\d:\d\d:\d\d GMT\+5:30$/;
const session = (name, input, ...words) => background('psql', ['-X', '-d', `application_name=${name}`, ...words], input);
const end = name => psql(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name ~ '${name}'`);
const gone = (hasText, where) => page.locator(where, { hasText }).first().waitFor({ state: 'detached' });
const textOf = where => page.locator(where).innerText();
const isFocused = locator => locator.evaluate(node => node === document.activeElement);
const selectText = () => page.locator('#page h2').first().selectText();

async function until(condition) {
  const deadline_ms = Date.now() + 60_000;
  while (!await condition()) {
    assert(Date.now() < deadline_ms, `not in time: ${condition}`);
    await page.waitForTimeout(100);
  }
}

async function redrawn() {
  const old = await page.locator('#page > *').first().elementHandle();
  await page.waitForFunction(node => !node.isConnected, old);
}

// The session `blocker` holds a row and then runs `rest`. The session `waiter` waits for the row.
async function block(rest) {
  psql('DROP TABLE IF EXISTS contested; CREATE TABLE contested AS SELECT 1 AS v');
  session('blocker', `BEGIN; UPDATE contested SET v = 2;\n${rest}\n`);
  await until(() => psql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'blocker' AND query !~ 'UPDATE|BEGIN|^$'") === '1');
  session('waiter', 'UPDATE contested SET v = 3;\n');
  await see('1 blocked', '.tile');
}

async function switchTo(role) {
  await press('Log out');
  await logIn(role);
  await see(`${role} on`, '#who');
}

// Runs `look` while the members do not answer.
async function whileHung(members, look) {
  const pids = members.map(pidOf);
  pids.forEach(pid => process.kill(pid, 'SIGSTOP'));
  await look().finally(() => pids.forEach(pid => process.kill(pid, 'SIGCONT')));
}

// Clones the cluster as the open dialog says, starts the clone with the command that is shown, and counts its rows.
async function rowsInClone(name) {
  const port = Number(process.env.PGPORT) + 17;
  await page.getByLabel('New directory').fill(`${WORK}/${name}`);
  await press('Confirm');
  await see('is ready', 'dialog .good');
  await picture('clone');
  const [, words] = (await textOf('dialog .good')).match(/Start it with: redoubt (.*)PORT$/);
  await press('Close');
  const settings = `-c unix_socket_directories=${WORK} -c shared_buffers=16MB -c redoubt.shards=1`;
  const clone = background('sh', ['-c', `exec "$0" ${words}${port} ${settings}`, REDOUBT_BIN]);
  await until(() => execFileSync('sh', ['-c', `pg_isready -p ${port} || true`]).includes('accepting'));
  const rows = psql('SELECT count(*) FROM precious', '-p', port);
  clone.kill();
  await once(clone, 'exit');
  return rows;
}

const CASES = {
  async clone() {
    psql('CREATE TABLE precious AS SELECT generate_series(1, 3) AS v');
    await until(() => ctl('backup', 'list').windows.length);
    ctl('snapshot', 'create', 'whole');
    psql('DELETE FROM precious WHERE v = 3');
    const time = psql("SELECT to_char((now() + '1 s') AT TIME ZONE 'Asia/Kolkata', 'YYYY-MM-DD\"T\"HH24:MI:SS')");
    psql(`SELECT pg_sleep_until('${time}+05:30')`);
    psql('DELETE FROM precious');
    await open('Backups');
    await row('whole').locator('time', { hasText: ZONED_TIME }).waitFor();
    await press('Clone');
    await page.getByLabel('As of').selectOption('Snapshot whole');
    assert.equal(await rowsInClone("ann's clone"), '3');
    await press('Clone');
    await page.getByLabel('As of').selectOption('A time');
    await page.getByLabel('Time (GMT+5:30)').fill(time.replace(/:00$/, ''));
    assert.equal(await rowsInClone('by time'), '2');
  },

  async busy_blocker() {
    await open('Sessions');
    await block('SELECT pg_sleep(0.3) \\watch 0.001');
    await press('Cancel', row('blocks 1 session'));
    await redrawn();
    await confirm('had already ended, so nothing was cancelled', 'warn');
    await picture('blocker');
    await press('Terminate', row('blocks 1 session'));
    await confirm('is terminated');
    await until(() => psql('TABLE contested') === '3');
    end('waiter');
  },

  async ended_session() {
    session('leaving', 'SELECT 1 AS farewell;\n');
    await open('Sessions');
    await press('Terminate', row('farewell'));
    await see(/Role postgres, database postgres, leaving.*farewell/s, 'dialog');
    end('leaving');
    await press('Confirm');
    await see('The session had already ended', 'dialog .warn');
    await picture('terminate');
    await press('Close');
  },

  async hidden() {
    await block('SELECT pg_sleep(600);');
    await switchTo('plain');
    await see('Members of pg_read_all_stats see that of all roles', '.notice');
    await see('No statement that you may see');
    await see(/2 hidden.*1 blocked/, '.tile');
    await picture('hidden-load');
    await open('Sessions');
    await see('2 sessions of other roles are hidden. Members of pg_read_all_stats', '.notice');
    await see('blocks 1 session');
    await picture('hidden-sessions');
    await switchTo('postgres');
    end('blocker|waiter');
  },

  async one_instance() {
    await open('Sessions');
    await see('Sessions on instance-1', 'h2');
    await see('Sessions on instance-1', '.tile');
    await see('Nobody else is connected to this instance');
  },

  async no_connections_left() {
    // The console's own requests would keep a connection free by chance.
    await page.goto('about:blank');
    const crowd = [];
    for (const role of ['plain', 'postgres']) {
      do crowd.push(session('crowd', 'SELECT 1 AS crowded;\n', '-U', role));
      while (await Promise.race([once(crowd.at(-1).stdout, 'data').then(() => true), once(crowd.at(-1), 'exit').then(() => false)]));
    }
    await page.goto(`http://${CONSOLE}/#sessions`);
    await switchTo('postgres');
    await open('Sessions');
    await press('Terminate', row('plain').first());
    await confirm('is terminated');
    assert.equal(await textOf('#trouble'), '');
    end('crowd');
  },

  async partitions() {
    psql('CREATE TABLE parted (k int) PARTITION BY HASH (k); CREATE TABLE single AS SELECT generate_series(1, 2000)');
    for (const part of [0, 1, 2, 3]) psql(`CREATE TABLE part_${part} PARTITION OF parted FOR VALUES WITH (MODULUS 4, REMAINDER ${part})`);
    psql('INSERT INTO parted SELECT generate_series(1, 4000)');
    await open('Sizes');
    await see('public.parted 4 partitions', 'tr:nth-child(2)');
    assert.doesNotMatch(await textOf('#page'), /part_0/);
    await picture('partitions');
  },

  async scrolling() {
    session('long', `SELECT ${Array.from({ length: 90 }, (_, column) => `1 AS c${column}`).join(', ')};\n`);
    await open('Sessions');
    const statement = page.locator('td code', { hasText: 'AS c89' });
    await statement.evaluate(node => { node.scrollTop = 30; });
    await redrawn();
    assert.equal(await statement.evaluate(node => node.scrollTop), 30);
    end('long');
  },

  async keyboard() {
    psql('SELECT 1 AS sorted');
    const heading = page.getByRole('button', { name: 'Calls', exact: true });
    await heading.press('Enter');
    await see('Calls', 'th[aria-sort]');
    await redrawn();
    assert(await isFocused(heading));
  },

  async view() {
    await press('1 hour');
    await press('Role');
    await page.getByLabel('Search statements').fill('my secret');
    await open('Events');
    await press('Backup');
    await open('Sizes');
    await page.getByLabel('Sizes of').selectOption('template1');
    await page.reload();
    assert.equal(await page.getByLabel('Sizes of').inputValue(), 'template1');
    await open('Events');
    await see('Backup', '[aria-pressed=true]');
    await open('Load');
    for (const choice of ['1 hour', 'Role']) await see(choice, '[aria-pressed=true]');
    assert.equal(await page.getByLabel('Search statements').inputValue(), 'my secret');
    await switchTo('plain');
    for (const choice of ['5 min', 'Wait']) await see(choice, '[aria-pressed=true]');
    assert.equal(await page.getByLabel('Search statements').inputValue(), '');
    await switchTo('postgres');
    await page.goto(`http://${CONSOLE}/?window=-1&zoom=9-1&by=constructor&sort=x#load`);
    await see('Top SQL');
  },

  async phone() {
    await page.setViewportSize({ width: 375, height: 700 });
    await open('Events');
    await see(ZONED_TIME, 'time');
    assert(await page.locator('td:has(.detail)').first().evaluate(cell => cell.clientWidth > 280));
    assert(await page.locator('section').evaluate(section => section.scrollWidth <= section.clientWidth));
    await picture('phone');
    await page.setViewportSize({ width: 1280, height: 760 });
  },

  async node_events() {
    const listed = async () => (await textOf('#page')).match(/(?<=storage node 2 )(is down|is up|has restarted)/g)?.reverse().join() ?? '';
    await open('Events');
    for (const expected of ['is down,is up', 'is down,is up,is down,is up']) {
      await whileHung(['node-2'], () => until(async () => (await listed()).endsWith('is down')));
      await until(async () => await listed() === expected);
    }
    process.kill(pidOf('node-2'), 'SIGKILL');
    await until(() => ctl('status').nodes[1].running === false);
    startNode(2);
    await see('storage node 2 has restarted', 'td');
    await picture('node-events');
  },

  async hung_nodes() {
    await open('Cluster');
    await see('Fail over', 'button');
    await whileHung(['node-4', 'node-5', 'node-6'], async () => {
      // The status is held back as well, so that the test does not depend on how long it takes.
      const isStatus = route => route.request().postDataJSON().ask === 'status';
      const held = [];
      await page.route('**/api', route => isStatus(route) ? held.push(route) : route.continue());
      await until(() => held.length);
      await see('Waiting for the server', '#age');
      await open('Sessions');
      await see('Nobody else is connected');
      await open('Cluster');
      await see('Loading', '#page');
      assert.equal(await page.locator('#page button').count(), 0);
      await see(/StorageUnknown/, '.tile');
      await picture('loading');
      await Promise.all(held.map(route => route.continue()));
      await page.unrouteAll();
      await see('No quorum', '.tile');
    });
    await see('Healthy', '.tile');
  },

  async paused() {
    await open('Cluster');
    await see('Healthy', '.tile');
    await see('node 3 up');
    await selectText();
    await see('Paused while text is selected', '#age');
    await whileHung(['node-3'], async () => {
      await see('Degraded', '.tile');
      assert.equal(await page.evaluate(() => `${getSelection()}`.trim()), 'Protection groups');
      await picture('paused');
      await page.evaluate(() => getSelection().removeAllRanges());
      await see('node 3 down');
    });
    await open('Sizes');
    await page.getByLabel('Sizes of').focus();
    await redrawn();
    assert(await isFocused(page.getByLabel('Sizes of')));
  },

  // This case comes last, since it leaves no server.
  async stopped_server() {
    await open('Cluster');
    await see('Healthy', '.tile');
    await see('Fail over', 'button');
    await selectText();
    process.kill(process.env.SERVER, 'SIGTERM');
    await see('This instance does not answer', '#trouble');
    await gone(/Healthy|Writer up|Running/, '.tile');
    await press('Fail over');
    await press('Confirm');
    await see('Nothing was done', 'dialog .bad');
    await picture('stopped');
    await press('Close');
    await open('Sessions');
    await gone('Fail over', 'button');
  },
};

psql('CREATE ROLE plain LOGIN');
await page.goto(`http://${CONSOLE}/`);
await logIn('postgres');
await see('postgres on writer');
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(CASES)) {
  console.log(name);
  await page.goto(`http://${CONSOLE}/`);
  await CASES[name]().catch(async error => {
    await picture('failure');
    throw error;
  });
}
await finish();
