// The page Cluster and its tiles, from the JSON of `redoubt ctl status`.
import { button, chip, code, counted, dialog, empty, forbidden, perform, section, table, tile } from './elements.js';
import { archivedS, lsn, moment } from './units.js';

const toneOf = spare => spare >= 2 ? 'good' : spare === 1 ? 'warn' : 'bad';

// A server without a router lists no instances.
const instancesOf = ({ instances, writer }) => instances?.length ? instances : writer ? [{ ...writer, role: 'writer' }] : [];

// The writer notices a dead node only when it misses an answer.
const isUp = (status, segment) => segment.ready && !status.nodes.some(node => node.node === segment.node && node.running === false);

function storageTile(status) {
  if (status.damage.length) return tile('#cluster', 'Storage', 'bad', 'Damaged', status.damage[0].problem);
  if (!status.writer) return tile('#cluster', 'Storage', 'warn', 'Unknown', 'The writer does not answer');
  if (status.writer.disk_full) return tile('#cluster', 'Storage', 'bad', 'Disk full', 'Writes fail');
  const spare = status.writer.tolerates.writes;
  const { copies, copies_missing: missing } = status.writer;
  const note = spare < 0 ? 'Writes wait for nodes' : `Writes survive ${counted(spare, 'more failure')}`;
  return tile('#cluster', 'Storage', missing ? toneOf(Math.min(spare, status.writer.tolerates.data)) : 'good', !missing ? 'Healthy' : spare < 0 ? 'No quorum' : 'Degraded',
    status.mode === 'embedded' ? `Embedded: ${{ 1: 'one copy', 3: 'three copies', 6: 'six copies' }[copies]} on one disk` : note);
}

function archiveTile(about, archiver) {
  if (!about.archives) return tile('#backups', 'Archive', '', 'Off', 'No backups are made');
  if (!archiver) return tile('#backups', 'Archive', 'warn', 'Unknown', 'The archiver does not answer');
  if (archiver.error) return tile('#backups', 'Archive', 'bad', 'Failing', archiver.error);
  if (archiver.warnings.length) return tile('#backups', 'Archive', 'bad', 'In doubt', archiver.warnings[0]);
  if (archiver.retention_cut) return tile('#backups', 'Archive', 'warn', 'Short of space', 'Backups expire before their time');
  return tile('#backups', 'Archive', 'good', 'Running',
    `${archiver.lag_ms} ms behind; ${archiver.proven ? `proven ${moment(archivedS(archiver.proven.time), 60)}` : 'not proven yet'}`);
}

export function clusterTiles(about, { value: status, error }) {
  if (!about.may_monitor) return [];
  const unknown = (href, title) => tile(href, title, 'warn', 'Unknown', error?.message ?? 'No current answer');
  if (!status) return [unknown('#cluster', 'Storage'), unknown('#cluster', 'Instances'), unknown('#backups', 'Archive')];
  const { writer } = status;
  const { reader = [] } = Object.groupBy(instancesOf(status), instance => instance.role);
  const lag = reader.length ? `, lag ${(Math.max(...reader.map(one => one.lag_us)) / 1000).toFixed(1)} ms` : '';
  return [
    storageTile(status),
    tile('#cluster', 'Instances', writer ? 'good' : 'bad', writer ? 'Writer up' : 'No writer answers', counted(reader.length, 'reader') + lag),
    archiveTile(about, status.writer?.archiver),
  ];
}

function segmentChip(status, group, segment) {
  const isJoining = group.change?.joining === segment.segment;
  const [tone, state] = !isUp(status, segment) ? ['bad', 'down'] : segment.damaged ? ['warn', 'damaged']
    : isJoining ? ['warn', 'joining'] : segment.filling ? ['warn', 'filling'] : ['good', 'up'];
  return chip(tone, `node ${segment.node} ${state}`, segment.failed ?? `Complete up to ${segment.scl} of ${group.pgcl}`);
}

function failOver(to) {
  const ifCutOff = `The answer was lost, as happens when this console's instance steps down. Look at Cluster to see whether instance-${to} is the writer.`;
  dialog(`Make instance-${to} the writer?`, 'Transactions that do not end in time are rolled back.', () =>
    perform('failover', { to }, ifCutOff).then(() => `instance-${to} is the writer.`));
}

export async function clusterPage({ about, statusRequest }) {
  if (!about.may_monitor) return forbidden('Cluster');
  const { value: status, error } = await statusRequest;
  if (error) throw error;
  const groups = status.writer?.groups ?? [];
  const zones = [...new Set(groups.flatMap(group => group.segments.map(segment => segment.zone)))].sort();
  const inZone = zone => group => group.segments.filter(one => one.zone === zone).map(one => segmentChip(status, group, one));
  const survives = what => group => {
    if (status.mode === 'embedded') return chip('warn', 'no disk failure', 'All copies are on one disk.');
    const spare = group.tolerates[what];
    return chip(toneOf(spare), spare < 0 ? 'no quorum' : counted(spare, 'more failure'));
  };
  const part = (group, which) => group.segments.find(one => one.segment === group.change[which]);
  const damage = section('Damaged data', [
    table(status.damage, '', { Database: row => row.database, Problem: row => row.problem }),
    empty(['Run ', code('redoubt ctl check'), ' to find the tables, and again after the repair.']),
  ]);
  return [
    ...status.damage.length ? [damage] : [],
    section('Protection groups', table(groups, 'The writer does not answer.', {
      'Group': group => group.pg,
      ...Object.fromEntries(zones.map(zone => [`Zone ${zone ?? 'unknown'}`, inZone(zone)])),
      'Writes survive': survives('writes'),
      'Data survives': survives('data'),
    })),
    section('Repairs', table(groups.filter(group => group.change), status.writer ? 'No segment is being replaced.' : 'The writer does not answer.', {
      'Group': group => group.pg,
      'From node': group => part(group, 'leaving')?.node,
      'To node': group => part(group, 'joining')?.node,
      'Step': group => group.change.step,
      'Complete up to': group => `${lsn(part(group, 'joining')?.scl ?? 0)} of ${lsn(group.change.join_point)}`,
    })),
    section('Instances', table(instancesOf(status), 'None answers.', {
      'Name': row => row.id ? `instance-${row.id}` : 'this server',
      'Role': row => chip(row.role === 'writer' ? 'good' : '', row.role),
      'Port': row => row.port,
      'Lag': row => row.role === 'reader' && `${(row.lag_us / 1000).toFixed(1)} ms`,
      'Connections': row => row.connections,
      '': row => about.may_operate && row.role === 'reader' && button('Fail over', () => failOver(row.id)),
    }, row => row.id)),
  ];
}
