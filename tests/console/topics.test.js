// The list of topics, and a topic's partitions and settings, compared with the command line.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

const PIPELINE = `pipeline: shop
topics: {orders: {partitions: 3}, orders.counted: {partitions: 1}, orders.rejected: {partitions: 1}}
stages:
  count:
    from: orders
    to: orders.counted
    plugin: builtin:aggregate
    config: {window: 1m, values: {n: count}}
    on_error: {dead_letter: orders.rejected}
views:
  orders.public: {from: orders, plugin: builtin:mask, config: {hide: [card]}}
`;

let node;
const describe = async (topic) => JSON.parse(await node.cli(['topic', 'describe', topic, '--json']));
const settingsOf = async (topic) =>
  Object.fromEntries((await describe(topic)).configs.map((of) => [of.name, of.value]));

before(async () => {
  node = await startNode();
  writeFileSync(join(node.dir, 'shop.yaml'), PIPELINE);
  await node.cli(['apply', join(node.dir, 'shop.yaml')]);
  const orders = Array.from({ length: 1200 }, (_, at) => `k${at % 50}\t{"card":"${at}"}\n`);
  await node.kcat(['-P', '-t', 'orders', '-K', '\t'], orders.join(''));
  const names = Array.from({ length: 55 }, (_, at) => `sensors.hall-${String(at).padStart(2, '0')}`);
  await node.cli(['topic', 'create', ...names]);
});
after(() => node.stop());

test('the list is paged and searched, and marks views and state', async (t) => {
  const page = await openConsole(t, node, '#/topics');
  const names = async () => (await rowsOf(page, 'Topics')).map((row) => row.Topic.split(' ')[0]);
  const all = JSON.parse(await node.cli(['topic', 'list', '--json'])).map((row) => row.topic);
  await eventually(async () => assert.deepEqual(await names(), all.slice(0, 50)));
  const [orders, , view] = await rowsOf(page, 'Topics');
  assert.deepEqual([orders.Partitions, orders['Records, at most'], orders.Pipelines], ['3', '1,200', 'shop']);
  assert.equal(view.Topic, 'orders.public View');
  await screenshots(page, 'topics');
  await page.getByRole('button', { name: 'Next page' }).click();
  await eventually(async () => assert.deepEqual(await names(), all.slice(50)));
  await page.getByLabel('Search topics').fill('HALL 07');
  await eventually(async () => assert.deepEqual(await names(), ['sensors.hall-07']));
  await page.getByLabel('Search topics').fill('shop.count');
  await page.getByRole('button', { name: 'Show 1 internal topic' }).click();
  await page.getByRole('link', { name: '__state.shop.count Pipeline state' }).waitFor();
});

test('partitions are shown, and added after a warning about the stage that stops', async (t) => {
  const page = await openConsole(t, node, '#/topics/orders/partitions');
  const ends = (await describe('orders')).partitions.map((of) => String(of.log_end_offset));
  const shown = async () => (await rowsOf(page, 'Partitions')).map((row) => row['End offset']);
  await eventually(async () => assert.deepEqual(await shown(), ends));
  assert.deepEqual((await rowsOf(page, 'Stages'))[0], { Stage: 'shop/count', Use: 'Reads' });
  await page.getByRole('table', { name: 'Groups' }).getByRole('link', { name: 'shop.count' }).waitFor();
  await screenshots(page, 'topic-partitions');
  await page.getByRole('button', { name: 'Add partitions' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('New number of partitions').fill('5');
  await dialog.getByRole('button', { name: 'Add partitions' }).click();
  assert.match(await dialog.getByRole('alert').innerText(), /shop\/count/);
  await screenshots(page, 'topic-grow');
  assert.equal((await describe('orders')).partitions.length, 3);
  await dialog.getByRole('button', { name: 'Add anyway' }).click();
  await eventually(async () => assert.deepEqual(await shown(), [...ends, '0', '0']));
});

test('a topic is created, changed and deleted', async (t) => {
  const page = await openConsole(t, node, '#/topics', { allowErrors: /status of 422/ });
  const dialog = page.getByRole('dialog');
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click();
  await press('Create topic');
  await dialog.getByLabel('Name').fill('new');
  await dialog.getByLabel('Partitions').fill('2');
  await dialog.getByLabel('Keep records for').fill('30d');
  await dialog.getByLabel('More settings').fill('retention.byte=1');
  await press('Create', dialog);
  assert.match(await dialog.getByRole('alert').innerText(), /retention\.bytes/);
  await checkAccessibility(page);
  await screenshots(page, 'topic-create');
  await dialog.getByLabel('More settings').fill('retention.bytes = 9007199254740993');
  await press('Create', dialog);
  await page.getByRole('link', { name: 'Settings' }).click();
  await page.getByRole('cell', { name: '9007199254740993' }).waitFor();
  assert.deepEqual(await settingsOf('new'), { 'retention.bytes': '9007199254740993', 'retention.ms': '2592000000' });
  await screenshots(page, 'topic-settings');

  await press('Change retention.ms');
  await press('Use the default');
  await screenshots(page, 'topic-setting');
  await press('Save');
  await press('Change max.message.bytes');
  await dialog.getByLabel('Value').fill('2MiB');
  await dialog.getByLabel('Value').press('Enter');
  await page.getByRole('cell', { name: '2097152 (2 MiB)' }).waitFor();
  assert.deepEqual(await settingsOf('new'), { 'retention.bytes': '9007199254740993', 'max.message.bytes': '2097152' });

  for (const topic of ['orders', 'new']) {
    await page.show(`#/topics/${topic}/settings`);
    await page.getByRole('heading', { name: topic, exact: true }).waitFor();
    await press('Delete topic');
    await dialog.getByLabel(`Type ${topic} to confirm`).fill(topic);
    await press('Delete topic', dialog);
    if (topic === 'new') break;
    assert.match(await dialog.getByRole('alert').innerText(), /source of view orders\.public/);
    await screenshots(page, 'topic-delete');
    await press('Cancel');
  }
  await page.getByRole('heading', { name: 'Topics' }).waitFor();
  await assert.rejects(describe('new'), /does not exist/);
});
