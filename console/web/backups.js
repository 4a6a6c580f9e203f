// The page Backups, from the JSON of `redoubt ctl backup list`.
import { ask, button, chip, code, dialog, element, empty, forbidden, notice, perform, section, table } from './elements.js';
import { archivedS, bytes, moment, zone } from './units.js';

const field = (label, name, properties) => element('label', {}, label, element('input', { name, required: true, ...properties }));
// The exact time, as `redoubt restore` takes it, is in the tooltip.
const time = (at, round = Math.floor) => element('time', { title: at.time }, moment(round(archivedS(at.time))));

const snapshot = () => dialog('Take a snapshot?', field('Name', 'name'), async form =>
  `The snapshot is at LSN ${(await perform('snapshot', form)).lsn}.`);

function clone({ snapshots, restore_points }) {
  const option = (text, target) => element('option', { value: JSON.stringify(target) }, text);
  const timeField = field(`Time (${zone(Date.now() / 1000)})`, 'time', { type: 'datetime-local', step: 1 });
  const showTime = isShown => timeField.hidden = timeField.lastChild.disabled = !isShown;
  showTime(false);
  const points = element('select', { name: 'target', onchange: event => showTime(JSON.parse(event.target.value) === 'time') },
    option('Now', null),
    option('A time', 'time'),
    snapshots.filter(({ at }) => at).map(({ name }) => option(`Snapshot ${name}`, { snapshot: name })),
    [...new Set(restore_points.map(({ name }) => name))].filter(Boolean).map(name => option(`Restore point ${name}`, { restore_point: name })));
  dialog('Clone the cluster?', [element('label', {}, 'As of', points), timeField, field('New directory on the server', 'directory')], async form => {
    const target = form.time ? { time: new Date(form.time).toISOString() } : JSON.parse(form.target);
    const { last_commit, start_command } = await perform('clone', { directory: form.directory, target });
    return `The clone is ready${last_commit ? `, with the commits up to ${moment(archivedS(last_commit))}` : ''}. Start it with: ${start_command}`;
  });
}

export async function backupsPage({ about }) {
  if (!about.may_monitor) return forbidden('Backups');
  if (!about.archives) return [section('Backups', empty('Backups, snapshots and clones need archive_mode = on.'))];
  const list = await ask('backups');
  const { archiver } = list;
  const stored = { 'Time': row => row.at ? time(row.at) : chip('bad', 'damaged'), 'LSN': row => row.at?.lsn, 'Size': row => bytes(row.bytes) };
  const ifUnproven = archiver ? 'Nothing yet: run redoubt ctl backup drill.' : 'Unknown: the archiver does not answer.';
  return [
    section('Restorable', [
      [list.warning, archiver?.error, ...archiver?.warnings ?? []].filter(Boolean).map(warning => notice(warning, 'warn')),
      table(list.windows, 'Nothing yet: there is no complete base backup.', { From: row => time(row.from, Math.ceil), To: row => time(row.to) }),
      empty([`${bytes(list.bytes)} in `, code(list.location)]),
    ].flat(), about.may_operate && button('Clone', () => clone(list))),
    section('Proven by a drill', table([archiver?.proven].filter(Boolean), ifUnproven, { Time: at => time(at), LSN: at => at.lsn })),
    section('Snapshots', table(list.snapshots, 'There are none.', { Name: row => row.name, ...stored }),
      about.may_operate && button('Take snapshot', snapshot)),
    section('Base backups', table(list.base_backups, 'There are none.', stored)),
  ];
}
