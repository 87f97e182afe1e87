// Checkpoints and builds: their page, and the changes that start a build.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

const MARKUP = '<img src=x onerror=alert(1)>';
/** The answer for a pipeline without a build. */
const allowErrors = /status of 404.*\/build\)/;
const button = (within, name) => within.getByRole('button', { name, exact: true });
let node;
before(async () => (node = await startNode({ secure: true, config: { 'log.retention.check.interval.ms': 200 } })));
after(() => node.stop());

const textOf = (name, factor) => `pipeline: ${name}
topics:
  ${name}.orders: {partitions: 1}
  ${name}.priced: {partitions: 1}
  ${name}.totals: {partitions: 1, config: {cleanup.policy: compact}}
plugins:
  price: {file: builtin:jq, config: {program: '.amount *= ${factor}'}}
stages:
  price: {from: ${name}.orders, plugin: price, to: ${name}.priced}
  sum: {from: ${name}.priced, by: shop, plugin: builtin:aggregate, config: {values: {sum: {sum: amount}}}, to: ${name}.totals}
`;
const apply = (name, factor, query = '') =>
  node.api('POST', `/v1/pipelines${query}`, { file: 'console', text: textOf(name, factor), plugins: {} });
const open = (t, hash) => openConsole(t, node, hash, { user: 'admin', password: node.password, allowErrors });
const order = (name, shop, amount) => node.kcat(['-P', '-t', `${name}.orders`], JSON.stringify({ shop, amount }));
const phase = (page, label) => page.locator('.card-actions').getByText(label, { exact: true }).waitFor();
const factsOf = (within) => within.locator('.facts').evaluate((list) => list.innerText.replace(/\s+/g, ' '));
const showsFacts = (within, pattern) => eventually(async () => assert.match(await factsOf(within), pattern));

function hasTotals(name, nara, other) {
  return eventually(async () => {
    const lines = (await node.kcat(['-C', '-eq', '-t', `${name}.totals`, '-f', '%k\t%s\n'])).trim().split('\n');
    const totals = lines.map((line) => line.split('\t')).map(([key, value]) => [key, JSON.parse(value).sum]);
    assert.deepEqual(Object.fromEntries(totals), { nara, [MARKUP]: other });
  });
}

async function start(name) {
  await apply(name, 1);
  await order(name, 'nara', 10);
  await order(name, MARKUP, 1);
  await hasTotals(name, 10, 1);
}

async function confirm(page, name, action = name) {
  await button(page, name).click();
  await button(page.getByRole('dialog'), action).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

test('a bug is mended from a checkpoint, after a look at the rows that differ', async (t) => {
  await start('shop');
  const page = await open(t, '#/pipelines/shop');
  await page.getByRole('link', { name: 'Builds' }).click();
  await page.getByText('No build yet').waitFor();
  await button(page, 'Take a checkpoint').click();
  await page.getByText('Took checkpoint 1').waitFor();
  await apply('shop', 100);
  await order('shop', 'nara', 5);
  await order('shop', MARKUP, 2);
  await hasTotals('shop', 510, 201);
  await apply('shop', 1);

  await button(page, 'Rebuild').click();
  const dialog = page.getByRole('dialog', { name: 'Rebuild shop' });
  await showsFacts(dialog, /price, sum Starts from The beginning Reads again 4 offsets of shop.orders/);
  await dialog.getByLabel('Stage').selectOption('sum');
  await showsFacts(dialog, /^Stages sum .* of shop.priced/);
  await dialog.getByLabel('Stage').selectOption('');
  await dialog.getByLabel('Start from').selectOption('time');
  assert.ok(await button(dialog, 'Rebuild').isDisabled());
  await dialog.getByLabel('Time', { exact: true }).fill('2200-01-01T00:00');
  await showsFacts(dialog, /Starts from Checkpoint/);
  await dialog.getByLabel('Start from').selectOption('1');
  await showsFacts(dialog, /Checkpoint 1 Reads again 2 offsets of shop.orders .*Keeps the events of shop.priced/);
  await dialog.getByLabel('Hold before the switch').check();
  await screenshots(page, 'builds-dry-run');
  await assert.rejects(node.api('GET', '/v1/pipelines/shop/build'), { status: 404 });
  await button(dialog, 'Rebuild').click();

  await phase(page, 'Held');
  const rows = (await rowsOf(page, 'Rows of shop.totals')).map(Object.values);
  assert.deepEqual(rows.sort(), [
    [MARKUP, '{"sum":201}', '{"sum":3}'],
    ['nara', '{"sum":510}', '{"sum":15}'],
  ]);
  await hasTotals('shop', 510, 201);
  await checkAccessibility(page);
  await screenshots(page, 'builds-held');
  await confirm(page, 'Promote');
  await phase(page, 'Done');
  await hasTotals('shop', 15, 3);

  const listed = () => node.api('GET', '/v1/pipelines/shop/checkpoints');
  await eventually(async () => {
    const shown = (await rowsOf(page, 'Checkpoints')).map((row) => [row.Checkpoint, row.State.split(' ')[0]]);
    const expected = (await listed()).map((of) => [String(of.id), of.is_replaced ? 'Replaced' : 'Usable']);
    assert.deepEqual(shown, expected.toReversed());
  });
  await screenshots(page, 'builds-done');
  await confirm(page, 'Delete checkpoint 1', 'Delete');
  assert.ok((await listed()).every(({ id }) => id !== 1));
});

test('a loss needs consent', async (t) => {
  await start('lossy');
  await node.api('POST', '/v1/pipelines/lossy/checkpoints');
  await order('lossy', 'nara', 20);
  await hasTotals('lossy', 30, 1);
  const retain = (ms) => node.api('POST', '/v1/topics/lossy.orders/settings', { settings: { 'retention.ms': ms } });
  await retain('1');
  await eventually(async () => assert.equal(await node.kcat(['-C', '-eq', '-t', 'lossy.orders']), ''));
  await retain(null);
  await order('lossy', 'nara', 7);
  await order('lossy', MARKUP, 4);
  await hasTotals('lossy', 37, 5);
  const page = await open(t, '#/pipelines/lossy/builds');
  await eventually(async () => assert.match((await rowsOf(page, 'Checkpoints')).at(-1).State, /^Unusable .*orders/));
  await button(page, 'Rebuild').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('listitem').filter({ hasText: 'lossy.orders' }).waitFor();
  assert.ok(await button(dialog, 'Rebuild').isDisabled());
  await dialog.getByLabel('I have read this').check();
  await screenshots(page, 'builds-loss');
  await button(dialog, 'Rebuild').click();
  await phase(page, 'Done');
  await hasTotals('lossy', 7, 4);
  await screenshots(page, 'builds-unusable');
});

test('an edit is held, aborted without losing its text, and followed until its switch', async (t) => {
  await start('edit');
  const page = await open(t, '#/pipelines/edit/edit');
  await page.getByRole('textbox', { name: 'Pipeline file' }).press('Control+a');
  await page.keyboard.insertText(textOf('edit', 2));
  const dialog = page.getByRole('dialog', { name: 'Plan for edit' });
  async function applyWith(mode) {
    await button(page, 'Review and apply').click();
    await dialog.getByLabel('Existing results').selectOption(mode);
    await showsFacts(dialog, /price, sum .* 2 offsets of edit.orders/);
    await screenshots(page, 'builds-plan');
    await button(dialog, 'Apply').click();
    await page.waitForURL(/edit\/builds$/);
  }
  await applyWith('hold');
  await phase(page, 'Held');
  assert.equal(await page.getByText('Applied edit').count(), 0);
  await confirm(page, 'Abort');
  await phase(page, 'Aborted');
  await hasTotals('edit', 10, 1);

  // The node answers in this way if the build takes more than 10 s.
  let slow;
  await page.route(/v1\/pipelines\?/, async (route) => {
    const outcome = await apply('edit', 2, new URL(route.request().url()).search);
    slow = { ...outcome.build, phase: 'building', offsets_left: 1, tables: [] };
    await route.fulfill({ json: { ...outcome, build: slow } });
  });
  await page.route(/\/build$/, (route) => (slow ? route.fulfill({ json: slow }) : route.continue()));
  await page.getByRole('link', { name: 'Edit', exact: true }).click();
  await applyWith('rebuild');
  await phase(page, 'Building');
  assert.equal(await page.getByRole('progressbar').getAttribute('aria-valuenow'), '50');
  assert.equal(await page.getByText('Applied edit').count(), 0);
  await screenshots(page, 'builds-building');
  slow = null;
  await phase(page, 'Done');
  await hasTotals('edit', 20, 2);
  await page.getByRole('link', { name: 'Edit', exact: true }).click();
  await page.getByText('No problems').waitFor();
  assert.equal(await page.getByText('Not applied').count(), 0);
});

test('a rollback also undoes the results', async (t) => {
  await start('undo');
  await node.api('POST', '/v1/pipelines/undo/plugins/price/deploy', { config: { program: '.amount *= 100' } });
  await order('undo', 'nara', 5);
  await hasTotals('undo', 510, 1);
  const page = await open(t, '#/pipelines/undo/versions');
  await button(page, 'Roll back to version 1').click();
  await screenshots(page, 'builds-rollback');
  await button(page, 'With a rebuild').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Hold before the switch').check();
  await button(dialog, 'Rebuild').click();
  await phase(page, 'Held');
  await confirm(page, 'Promote');
  await hasTotals('undo', 15, 1);
  await eventually(async () => assert.equal((await node.api('GET', '/v1/versions')).undo.price.active, 1));
});

test('a viewer sees the checkpoints, and is offered no change', async (t) => {
  await start('seen');
  await node.api('POST', '/v1/pipelines/seen/checkpoints');
  await node.addUser('viewer', 'a long password', [['DESCRIBE', 'PIPELINE', 'seen']]);
  const page = await openConsole(t, node, '#/pipelines/seen/builds', { user: 'viewer', password: 'a long password' });
  await eventually(async () => assert.equal((await rowsOf(page, 'Checkpoints'))[0].State, 'Usable'));
  await page.getByText('you need ALTER on the pipeline').waitFor();
  assert.equal(await page.getByRole('button', { name: /rebuild|take|delete/i }).count(), 0);
});
