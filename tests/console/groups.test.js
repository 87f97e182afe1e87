// Groups: their list, their members and lag, and their reset, compared with the command line.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync, readdirSync } from 'node:fs';
import { after, before, test } from 'node:test';

import { BINARY, checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

const ODD_NAMES = ['..', 'a/b?c#d %2F+', '<img src=x onerror=alert(1)>'];

let node;
const describe = async (group) => JSON.parse(await node.cli(['group', 'describe', group, '--json']));
const committed = async (group) => (await describe(group)).partitions.map((of) => of.committed_offset);
const column = async (page, table, name) => (await rowsOf(page, table)).map((row) => row[name]);
const shows = (page, table, name, expected) =>
  eventually(async () => assert.deepEqual(await column(page, table, name), expected));

/** Creates the topic `orders` with 100, 200 and 300 records in its partitions. */
async function fill(node) {
  await node.cli(['topic', 'create', 'orders', '--partitions', '3', '--replication-factor', '1']);
  for (const partition of [0, 1, 2]) {
    await node.kcat(['-P', '-t', 'orders', '-p', String(partition)], 'order\n'.repeat(100 * (partition + 1)));
  }
}

const commit = (node, group, to) => node.cli(['group', 'reset', group, '--topic', 'orders', '--to', to, '--execute']);

before(async () => {
  node = await startNode({ config: { 'group.initial.rebalance.delay.ms': 0 } });
  await fill(node);
  for (const group of [...ODD_NAMES, 'billing']) await commit(node, group, '150');
});
after(() => node.stop());

test('groups of any name are listed, opened and deleted', async (t) => {
  const page = await openConsole(t, node, '#/groups');
  await shows(page, 'Groups', 'Group', [...ODD_NAMES, 'billing'].sort());
  await shows(page, 'Groups', 'Lag', Array(4).fill(String((await describe('billing')).lag)));
  await screenshots(page, 'groups');
  for (const name of ODD_NAMES) {
    await page.getByRole('link', { name, exact: true }).click();
    await page.getByRole('heading', { name, exact: true }).waitFor();
    await shows(page, 'Offsets', 'Lag', ['0', '50', '150']);
    await page.getByRole('button', { name: 'Delete group' }).click();
    await page
      .getByRole('dialog', { name: `Delete group ${name}?` })
      .getByRole('button', { name: 'Delete group' })
      .click();
    await page.getByRole('heading', { name: 'Groups' }).waitFor();
  }
  const left = JSON.parse(await node.cli(['group', 'list', '--json']));
  assert.deepEqual(
    left.map((row) => row.group),
    ['billing'],
  );
});

test('a group is reset as its preview says, once its member has left', async (t) => {
  const settings = ['-X', 'client.id=<b>invoices</b>', '-X', 'enable.auto.offset.store=false'];
  const consumer = spawn('kcat', ['-b', node.kafka, '-q', ...settings, '-G', 'billing', 'orders'], { stdio: 'ignore' });
  t.after(() => consumer.kill('SIGKILL'));
  const page = await openConsole(t, node, '#/groups/billing');
  await shows(page, 'Members', 'Assignment', ['orders 0–2']);
  assert.deepEqual(await column(page, 'Offsets', 'Member'), Array(3).fill('1 · <b>invoices</b>'));
  await page.getByRole('img', { name: /Lag over time/ }).waitFor();
  await screenshots(page, 'group');
  await page.getByRole('button', { name: 'Reset offsets' }).click();
  await page.getByRole('dialog', { name: 'Stop the consumers first' }).waitFor();
  consumer.kill();

  const dialog = page.getByRole('dialog', { name: 'Reset group billing' });
  await shows(page, 'New offsets', 'To', ['0', '0', '0']);
  const earlier = await committed('billing');
  await dialog.getByLabel('Move to').selectOption('time');
  await dialog.getByLabel('Local time').fill('2100-01-01T00:00');
  await shows(page, 'New offsets', 'To', ['100', '200', '300']);
  await checkAccessibility(page);
  await screenshots(page, 'group-reset');
  await dialog.getByLabel('Move to').selectOption('offset');
  await dialog.getByLabel('Offset', { exact: true }).fill('120');
  await dialog.getByLabel('Partition').selectOption('2');
  await shows(page, 'New offsets', 'Change', [`Back by ${earlier[2] - 120}`]);
  assert.deepEqual(await committed('billing'), earlier);
  await dialog.getByRole('button', { name: 'Reset offsets' }).click();
  await dialog.waitFor({ state: 'detached' });
  const expected = [earlier[0], earlier[1], 120];
  assert.deepEqual(await committed('billing'), expected);
  await shows(page, 'Offsets', 'Committed', expected.map(String));
});

test('a group that migrates shows the protocol and the epoch of each member', async (t) => {
  const join = (protocol) => {
    const settings = ['-X', `group.protocol=${protocol}`, '-X', `client.id=${protocol}`];
    const member = spawn(BINARY, ['consume', '-b', node.kafka, '-t', 'orders', '-g', 'mixed', ...settings], {
      stdio: 'ignore',
    });
    t.after(() => member.kill('SIGKILL'));
  };
  join('classic');
  await eventually(async () => assert.equal((await describe('mixed')).members[0].assignment.length, 3));
  join('consumer');
  const page = await openConsole(t, node, '#/groups/mixed');
  await eventually(async () => {
    const group = await describe('mixed');
    assert.deepEqual([group.group_type, group.state], ['consumer', 'Stable']);
    const rows = await rowsOf(page, 'Members');
    assert.deepEqual(
      rows.map((row) => [row.Protocol, row.Epoch]),
      group.members.map((member) => [member.client_id, String(group.assignment_epoch)]),
    );
    assert.deepEqual(
      await column(page, 'Offsets', 'Member').then((names) => names.map((name) => name.split(' · ')[1])),
      group.partitions.map((of) => group.members.find((member) => member.member_id === of.member_id).client_id),
    );
  });
  await screenshots(page, 'group-migrating');
  await page.show('#/groups?search=mixed');
  await shows(page, 'Groups', 'Protocol', ['consumer']);
  await shows(page, 'Groups', 'Members', ['2']);
});

test('all brokers are asked, and one that hangs makes only its part unknown', async (t) => {
  const cluster = await startNode({ brokers: 3, config: { 'offsets.topic.num.partitions': 3 } });
  const page = await openConsole(t, cluster, '#/groups');
  const tasks = `/proc/${cluster.process.pid}/task`;
  const brokers = readdirSync(tasks).flatMap(
    (task) => readFileSync(`${tasks}/${task}/children`, 'utf8').match(/\d+/g) ?? [],
  );
  const last = Number(brokers.at(-1));
  t.after(() => {
    process.kill(last, 'SIGCONT');
    return cluster.stop();
  });
  await fill(cluster);
  // These names have different coordinators.
  for (const group of ['a', 'b', 'c']) await commit(cluster, group, 'beginning');
  await page.reload();
  await shows(page, 'Groups', 'Lag', ['600', '600', '600']);

  process.kill(last, 'SIGSTOP');
  await page.show('#/topics/orders/partitions');
  await eventually(async () => {
    const ends = await column(page, 'Partitions', 'End offset');
    assert.equal(ends.filter((end) => end === '–').length, 1);
    assert.equal(ends.filter((end, at) => end === String(100 * (at + 1))).length, 2);
  });
  await screenshots(page, 'topic-broker-down');
  await page.show('#/groups');
  await eventually(async () => assert.deepEqual(new Set(await column(page, 'Groups', 'Lag')), new Set(['unknown'])));
});
