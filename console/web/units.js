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

export const day = at_s => new Date(at_s * 1000).toLocaleDateString('en', { month: 'short', day: 'numeric' });
export const clock = (at_s, step_s = 1) => new Date(at_s * 1000).toTimeString().slice(0, step_s < 60 ? 8 : 5);
export const moment = (at_s, step_s) => `${day(at_s)}, ${clock(at_s, step_s)}`;
