// The page Branches, from `redoubt_branches()`.
import { ask, button, chip, code, dialog, element, empty, numeric, perform, section, table } from './elements.js';
import { bytes, moment, zone } from './units.js';

const STARTS = {
  Now: null,
  'A time': () => field(`Time (${zone(Date.now() / 1000)})`, 'time', { type: 'datetime-local', step: 1, required: true }),
  'An LSN': () => field('LSN', 'lsn', { placeholder: '0/1A2B3C8', required: true }),
  'A snapshot': () => field('Snapshot', 'snapshot', { required: true }),
  'A restore point': () => field('Restore point', 'restore_point', { required: true }),
};

const field = (label, name, properties) => element('label', {}, label, element('input', { name, ...properties }));
const option = (text, value = text) => element('option', { value }, text);

function create(about, mayReadPast) {
  const start = element('div', {});
  const onchange = event => start.replaceChildren(STARTS[event.target.value]?.() ?? '');
  dialog('Create a branch?', [
    field('Name', 'name', { required: true }),
    mayReadPast && element('label', {}, 'As of', element('select', { onchange }, Object.keys(STARTS).map(text => option(text)))),
    start,
    field('Expires after (optional)', 'expires', { placeholder: '3 days' }),
    element('label', {}, `Init script for database ${about.database} (optional)`, element('textarea', { name: 'init', rows: 4, maxLength: 6000 })),
  ], async form => {
    await perform('create_branch', { ...form, time: form.time && new Date(form.time).toISOString() });
    return `The branch is ready. Connect as ${about.role}@${form.name}.`;
  });
}

function changeButtons({ name }) {
  const targets = element('select', { name: 'to' }, option('The present state of the parent', 'parent'), option('Where it began', 'start'));
  const warning = () => element('p', {}, 'Its changes are lost, and its sessions end.');
  return [
    button('Reset', () => dialog(`Reset branch ${name}?`, [warning(), element('label', {}, 'To', targets)], async form => {
      await perform('reset_branch', { name, to_start: form.to === 'start' });
      return 'The branch is reset.';
    })),
    button('Drop', () => dialog(`Drop branch ${name}?`, warning(), async () => {
      await perform('drop_branch', { name });
      return 'The branch is dropped.';
    })),
  ];
}

export async function branchesPage({ about }) {
  if (!about.archives) return [section('Branches', empty('Branches need archive_mode = on.'))];
  const { branches, may_manage, may_read_past } = await ask('branches');
  return [section('Branches', table(branches, may_manage ? 'There are none.' : 'There are none that you may connect to.', {
    'Name': row => code(row.name),
    'State': row => [`${row.state} `, row.has_init && chip('good', 'init script'), row.outside_access && chip('warn', 'outside access')],
    'Owner': row => row.owner,
    'Also open to': row => row.allowed_roles.join(', '),
    'Created': row => moment(row.created_s),
    'Expires': row => row.expires_s ? moment(row.expires_s) : 'never',
    'Own space': numeric(row => bytes(row.own_bytes)),
    'Shared space': numeric(row => bytes(row.shared_bytes)),
    '': row => may_manage && changeButtons(row),
  }, row => row.name), may_manage && button('Create branch', () => create(about, may_read_past)))];
}
