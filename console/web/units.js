// Numbers and times as text.

const threeDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, notation: 'compact' });

export const count = value => threeDigits.format(value);
export const percent = value => `${Number(value.toFixed(1))} %`;
export const milliseconds = ms => ms < 999.5 ? `${count(Number(ms.toFixed(3)))} ms` : `${Number((ms / 1000).toPrecision(3))} s`;

export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${Number((value / 1024 ** power).toPrecision(3))} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

export const lsn = value => [Math.floor(value / 2 ** 32), value % 2 ** 32].map(half => half.toString(16).toUpperCase()).join('/');

const dateOf = at_s => new Date(at_s * 1000);
const zoneNames = new Intl.DateTimeFormat('en', { timeZoneName: 'short' });

export function day(at_s) {
  const year = dateOf(at_s).getFullYear() === new Date().getFullYear() ? undefined : 'numeric';
  return dateOf(at_s).toLocaleDateString('en', { year, month: 'short', day: 'numeric' });
}

export const clock = (at_s, step_s = 1) => dateOf(at_s).toTimeString().slice(0, step_s < 60 ? 8 : 5);
export const zone = at_s => zoneNames.formatToParts(dateOf(at_s)).find(part => part.type === 'timeZoneName').value;
export const moment = (at_s, step_s) => `${day(at_s)}, ${clock(at_s, step_s)} ${zone(at_s)}`;

// Reads a time of the archive, such as "2026-05-17 14:30:00.123456+00".
export const archivedS = text => Date.parse(`${text.slice(0, 19).replace(' ', 'T')}Z`) / 1000 + Number(text.slice(19, 26));
