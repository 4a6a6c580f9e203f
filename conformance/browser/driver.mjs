// The browser, and what the scripts do with it and with the cluster that `run` has started.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { chromium } from 'playwright-core';

export const { CHROMIUM, CONSOLE, REDOUBT_BIN, SCREENSHOTS, WORK } = process.env;
export const psql = (sql, ...words) => execFileSync('psql', [...words, '-XAtqc', sql], { encoding: 'utf8' }).trim();
export const ctl = (...words) => JSON.parse(execFileSync(REDOUBT_BIN, ['ctl', ...words, '--json', '-D', `${WORK}/data`]));
export const pidOf = member => parseInt(readFileSync(`${WORK}/data/${member}/pid`, 'utf8'));
export const children = [];
process.on('exit', () => children.forEach(child => child.kill()));
export function background(program, words, input = '') {
  children.push(spawn(program, words, { stdio: ['pipe', 'pipe', 'ignore'] }));
  children.at(-1).stdout.resume();
  // A client that is refused reads no input.
  children.at(-1).stdin.on('error', () => {});
  children.at(-1).stdin.write(input);
  return children.at(-1);
}
export const startNode = id => background(REDOUBT_BIN, ['start', '-D', `${WORK}/data`, '--processes', '--node', id]);

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update',
    '--disable-sync', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
});
export const page = await browser.newPage({ viewport: { width: 1280, height: 760 }, timezoneId: 'Asia/Kolkata' });
const problems = [];
page.on('pageerror', error => problems.push(error.message));
page.on('console', message => /Content Security|Trusted/.test(message.text()) && problems.push(message.text()));
page.on('request', request => new URL(request.url()).host === CONSOLE || problems.push(request.url()));

export const see = (hasText, where = 'body') => page.locator(where, { hasText }).first().waitFor();
export const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click();
export const row = hasText => page.locator('tr', { hasText });
export const open = name => page.getByRole('link', { name, exact: true }).click();
export const picture = name => SCREENSHOTS && page.screenshot({ path: `${SCREENSHOTS}/${name}.png`, fullPage: true });
export async function logIn(role) {
  await page.getByLabel('Role').fill(role);
  await press('Log in');
}
export async function confirm(outcome, tone = 'good') {
  await press('Confirm');
  await see(outcome, `dialog .${tone}`);
  await press('Close');
}

export async function finish() {
  assert.deepEqual(problems, []);
  await browser.close();
  console.log('ok');
  process.exit();
}
