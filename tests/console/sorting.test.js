// The order of lists: those that the node pages, and those that the browser has whole.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

/** More than the 50 rows of a page. */
const NAMES = Array.from({ length: 52 }, (_, at) => `n${String(at).padStart(2, '0')}`);

let node;
const fill = (topic, count, partition = 0) =>
  node.kcat(['-P', '-t', topic, '-p', String(partition)], 'x\n'.repeat(count));

function tableOf(page, table) {
  const header = (name) =>
    page.getByRole('table', { name: table, exact: true }).getByRole('columnheader', { name, exact: true });
  return {
    click: (name) => header(name).getByRole('button').click(),
    direction: (name) => header(name).getAttribute('aria-sort'),
    beginsWith: (...expected) =>
      eventually(async () => {
        const rows = (await rowsOf(page, table)).slice(0, expected.length);
        assert.deepEqual(
          rows.map((row) => Object.values(row)[0]),
          expected,
        );
      }),
  };
}

before(async () => {
  node = await startNode();
  for (const name of NAMES) await node.api('POST', '/v1/topics', { name, partitions: name === 'n51' ? 3 : 1 });
  await fill('n01', 9);
  await fill('n50', 10);
  await fill('n51', 200, 1);
  await fill('n51', 1000, 2);
});
after(() => node.stop());

test('topics are sorted over all pages, and stay sorted through polls and reloads', async (t) => {
  const page = await openConsole(t, node, '#/topics?offset=50');
  const topics = tableOf(page, 'Topics');
  await topics.beginsWith('n50', 'n51');
  assert.equal(await topics.direction('Topic'), 'ascending');
  await topics.click('Topic');
  await topics.beginsWith('n51', 'n50', 'n49');
  await topics.click('Records, at most');
  await topics.beginsWith('n51', 'n50', 'n01', 'n00');
  await fill('n01', 2);
  await topics.beginsWith('n51', 'n01', 'n50');
  await screenshots(page, 'topics-sorted');
  // The header has kept the focus.
  await page.keyboard.press('Enter');
  await topics.beginsWith('n00', 'n02');
  await page.getByRole('button', { name: 'Next page' }).click();
  await page.reload();
  await topics.beginsWith('n01', 'n51');
  assert.equal(await topics.direction('Records, at most'), 'ascending');
  assert.equal(await topics.direction('Topic'), null);
  for (const sort of ['partitions', 'replication_factor', 'size_bytes', 'records_in']) {
    assert.equal((await node.api('GET', `/v1/topic-list?sort=${sort}`)).topics.length, 50);
  }
  await assert.rejects(node.api('GET', '/v1/topic-list?sort=colour'), { status: 400 });
});

test('topics are sorted by partitions before the page is cut', async () => {
  const { topics } = await node.api('GET', '/v1/topic-list?search=n5&sort=partitions&descending=true&offset=1');
  assert.equal(topics.map((topic) => `${topic.name} ${topic.records_max}`).join(), 'n50 10');
});

test('a list that is too long to sort can be searched, or sorted by name', async (t) => {
  const page = await openConsole(t, node, '#/', { allowErrors: /422/ });
  await page.route(
    ({ searchParams }) => searchParams.has('sort') && !searchParams.get('search'),
    (route) => route.fulfill({ status: 422, json: { error: 'narrow the list with search' } }),
  );
  const refusal = page.getByText('Too many rows to sort');
  for (const hash of ['#/topics?sort=size_bytes', '#/groups?sort=lag', '#/dead-letters?sort=waiting']) {
    await page.show(hash);
    await refusal.waitFor();
    await page.getByRole('searchbox').fill('absent');
    await page.getByText(/^No (topic|group) matches/).waitFor();
    await page.getByRole('searchbox').fill('');
    await page.getByRole('button', { name: 'Sort by name' }).click();
    await refusal.waitFor({ state: 'detached' });
    assert.doesNotMatch(page.url(), /sort=/);
  }
});

test('a table sorts numbers as numbers, and remembers its order', async (t) => {
  const page = await openConsole(t, node, '#/topics/n51/partitions');
  const partitions = tableOf(page, 'Partitions');
  await partitions.click('End offset');
  await partitions.beginsWith('2', '1', '0');
  await page.reload();
  await partitions.beginsWith('2', '1', '0');
  assert.equal(await partitions.direction('End offset'), 'descending');
  await partitions.click('End offset');
  await partitions.beginsWith('0', '1', '2');
  await partitions.click('End offset');
  assert.equal(await partitions.direction('End offset'), null);
});

test('groups are sorted by lag, also on the short pages of a topic', async (t) => {
  for (let lag = 0; lag <= 10; lag++) {
    await node.cli(['group', 'reset', NAMES[lag], '--topic', 'n50', '--to', String(10 - lag), '--execute']);
  }
  for (const hash of ['#/groups', '#/topics/n50/partitions']) {
    const groups = tableOf(await openConsole(t, node, hash), 'Groups');
    await groups.click('Lag');
    await groups.beginsWith('n10', 'n09', 'n08');
  }
});

test('subjects are sorted over all pages, with one download of all schemas', async (t) => {
  for (const name of NAMES) {
    const schema = JSON.stringify({ type: 'fixed', name, size: 1 });
    await node.api('POST', `/registry/subjects/${name}/versions`, { schema });
  }
  const page = await openConsole(t, node, '#/schemas?search=n0');
  await page.clock.install();
  const paths = [];
  page.on('request', (request) => paths.push(new URL(request.url()).pathname));
  const requests = (end) => paths.filter((path) => path.endsWith(end)).length;
  const subjects = tableOf(page, 'Subjects');
  await subjects.click('Id');
  await subjects.beginsWith('n09', 'n08', 'n07');
  assert.equal(requests('/registry/schemas'), 0);
  await page.getByRole('searchbox').fill('');
  await subjects.beginsWith('n51', 'n50', 'n49');
  await page.getByRole('cell', { name: '52', exact: true }).waitFor();
  await page.clock.fastForward(31_000);
  await eventually(async () => assert.ok(requests('/n51/versions/latest') > 1));
  assert.equal(requests('/registry/schemas'), 1);
});

test('dead letter topics are sorted by the letters that wait', async (t) => {
  const stage = (name, from) =>
    `  ${name}: {from: ${from}, to: n02, plugin: builtin:jq, config: {program: .}, on_error: {dead_letter: dead-${name}}}\n`;
  const head = 'pipeline: shop\ntopics: {dead-a: {partitions: 1}, dead-b: {partitions: 1}}\nstages:\n';
  writeFileSync(join(node.dir, 'shop.yaml'), head + stage('a', 'n03') + stage('b', 'n04'));
  await node.cli(['apply', join(node.dir, 'shop.yaml')]);
  await fill('n04', 2);
  await eventually(async () => assert.equal((await node.api('GET', '/v1/dead-letters')).topics[1].waiting, 2));
  const topics = tableOf(await openConsole(t, node, '#/dead-letters'), 'Dead letter topics');
  await topics.click('Waiting');
  await topics.beginsWith('dead-b', 'dead-a');
});
