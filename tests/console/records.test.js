// The record browser and dead letters, compared with what kcat and the command line read.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>';
const CITIES = ['Lisbon', 'Kyoto', 'Oslo', 'Quito', 'Accra'];
const PIPELINE = `pipeline: billing
topics: {invoices: {partitions: 1}, invoices.checked: {partitions: 1}, invoices.dead: {partitions: 1}}
stages:
  check:
    from: invoices
    to: invoices.checked
    plugin: builtin:jq
    config: {program: 'if .total < 0 then error("the total is \\(.total)") else . end'}
    on_error: {dead_letter: invoices.dead}
`;

let node;

before(async () => {
  node = await startNode();
  for (const [name, partitions] of Object.entries({ orders: 3, odd: 1, live: 2 })) {
    await node.api('POST', '/v1/topics', { name, partitions, settings: { 'max.message.bytes': '2000000' } });
  }
  const orders = Array.from({ length: 130 }, (_, n) => ({
    key: `customer-${n % 9}`,
    value: {
      n,
      city: CITIES[n % 5],
      total: ((n * 37) % 200) + 0.5,
      paid: n % 3 > 0,
      items: [{ sku: `A-${n}`, count: 2 }],
    },
    headers: { source: 'web', trace: (n * 7919 + 4096).toString(16) },
    timestamp: Date.UTC(2026, 0, 1, 12, 0, n),
  }));
  await send('orders', orders);
});
after(() => node.stop());

const send = (topic, records) => node.api('POST', `/v1/topics/${topic}/records?format=records`, records);

/** Returns the records of a topic as the command line reads them, by time. */
async function consume(topic) {
  const lines = await node.cli(['consume', '--topic', topic, '--from', 'beginning', '--until-end', '--format', 'json']);
  const records = lines.match(/.+/g)?.map((line) => JSON.parse(line)) ?? [];
  return records.sort((a, b) => a.timestamp - b.timestamp);
}

const rows = (page) => page.locator('button.records-row');
const cells = (page, column) => rows(page).locator(`.records-${column}`).allTextContents();
const click = (scope, name) => scope.getByRole('button', { name, exact: true }).first().click();
const shows = (page, records) =>
  eventually(async () =>
    assert.deepEqual(
      await cells(page, 'value'),
      records.map((record) => record.value),
    ),
  );

async function submit(page, action) {
  await click(page.getByRole('dialog'), action);
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

test('records are paged, searched and exported', async (t) => {
  const all = await consume('orders');
  const newest = all.toReversed();
  const page = await openConsole(t, node, '#/topics/orders');
  await shows(page, newest.slice(0, 50));
  await rows(page).nth(2).click();
  await screenshots(page, 'records');
  await click(page, 'Older');
  await shows(page, newest.slice(50, 100));
  await click(page, 'Newer');
  await shows(page, newest.slice(0, 50));

  await page.getByLabel('Begin with').selectOption('time');
  await page.getByLabel('Time', { exact: true }).fill('2026-01-01T12:01:40');
  await click(page, 'Go');
  await shows(page, all.slice(100));
  await page.getByLabel('Begin with').selectOption('offset');
  await page.getByLabel('Offset').fill('20');
  await page.getByLabel('Partition').selectOption('1');
  await shows(page, all.filter((record) => record.partition === 1 && record.offset >= 20).slice(0, 50));

  await page.show('#/topics/orders');
  await shows(page, newest.slice(0, 50));
  const values = (records) => records.map((record) => record.value).sort();
  async function finds(by, text, expected) {
    await page.getByLabel('Search by').selectOption(by);
    await page.getByLabel('Search for').fill(text);
    await click(page, 'Search');
    await eventually(async () => assert.deepEqual((await cells(page, 'value')).sort(), values(expected)));
  }
  await finds(
    'key',
    'customer-4',
    all.filter((record) => record.key === 'customer-4'),
  );
  await finds(
    'text',
    'Kyoto',
    all.filter((record) => record.value.includes('Kyoto')),
  );
  const large = all.filter((record) => JSON.parse(record.value).total > 20);
  await page.getByLabel('Search by').selectOption('jq');
  await page.getByLabel('Search for').fill('.total > 20');
  await click(page, 'Search');
  await page.getByText('100 matches').waitFor();
  await screenshots(page, 'records-search');
  await click(page, 'Search further');
  await page.getByText('in all 130 records').waitFor();
  assert.deepEqual((await cells(page, 'value')).sort(), values(large));

  await click(page, 'Export');
  const download = page.waitForEvent('download');
  await submit(page, 'Export');
  const lines = readFileSync(await (await download).path(), 'utf8').match(/.+/g);
  assert.deepEqual(
    lines.map((line) => JSON.parse(line)).sort((a, b) => a.timestamp - b.timestamp),
    large,
  );

  page.allowErrors(/status of 422/);
  await page.getByLabel('Search for').fill('.total >');
  await click(page, 'Search');
  await page.getByText('This is not a valid condition').waitFor();
});

test('odd records stay what they are, also when they are resent', async (t) => {
  const json = `{"id": 9007199254740993, "price":1.10, "note":"${MARKUP}", "tags": [[], {"a\\"": null}]}`;
  const binary = { key_base64: '//4=', value_base64: 'AAH/wyhB' };
  const headers = [
    { key: MARKUP, value: 'two\nlines' },
    { key: 'h', value: null },
    { key: 'h', value_base64: 'gA==' },
  ];
  const large = JSON.stringify(Array.from({ length: 40_000 }, (_, n) => ({ n, text: 'é'.repeat(4) })));
  await send('odd', [
    { key: MARKUP, value: json, headers },
    { ...binary, headers },
    { key: '', value: null },
    { value: '' },
    { key: 'crlf', value: '\ufeffone\r\ntwo\r\n', headers },
    { key: 'large', value: large },
  ]);
  const originals = await consume('odd');
  const page = await openConsole(t, node, '#/topics/odd?from=beginning');
  await eventually(async () => assert.equal(await rows(page).count(), 6));
  assert.deepEqual((await cells(page, 'key')).slice(0, 4), [MARKUP, 'hexff fe', 'empty', 'null']);
  assert.deepEqual((await cells(page, 'value')).slice(0, 4), [json, 'hex00 01 ff c3 28 41', 'null', 'empty']);
  await rows(page).nth(1).click();
  await screenshots(page, 'records-odd');
  await rows(page).nth(5).click();
  await page.getByRole('button', { name: '39,900 more' }).waitFor();
  assert.ok((await page.locator('*').count()) < 3000, 'a large record is shown in parts');

  for (const offset of [0, 1, 2, 3, 4, 5]) {
    await page.show(`#/topics/odd/records/0/${offset}`);
    await page.getByRole('link', { name: String(offset), exact: true }).waitFor();
    if (offset === 0) {
      const text = await page.locator('.json').innerText();
      assert.equal(text.replace(/\s/g, ''), json.replace(/\s/g, ''));
      assert.equal(await page.locator('main img, main script').count(), 0);
      await screenshots(page, 'record');
    }
    await click(page, 'Edit and resend');
    if (offset === 4) {
      await page.getByRole('dialog').getByLabel('Value', { exact: true }).fill('\ufeffone\nthree\n');
      await checkAccessibility(page);
      await screenshots(page, 'record-resend');
    }
    await submit(page, 'Send');
  }
  originals[4].value = '\ufeffone\r\nthree\r\n';
  const content = (record) => ({ ...record, offset: 0, timestamp: 0 });
  assert.deepEqual((await consume('odd')).slice(6).map(content), originals.map(content));
});

test('a topic is followed, and records are sent from the page', async (t) => {
  const page = await openConsole(t, node, '#/topics/live');
  await click(page, 'Follow live');
  await page.getByText('Waiting for records').waitFor();
  await node.kcat(['-P', '-t', 'live', '-p', '0'], 'first\nsecond\n');
  await shows(page, [{ value: 'second' }, { value: 'first' }]);
  await click(page, 'Send records');
  await page.getByLabel('Key', { exact: true }).fill('k');
  await page.getByLabel('Value', { exact: true }).fill('{"id": 12345678901234567890}');
  await click(page, 'Add a header');
  await page.getByLabel('Name of header 1').fill('by');
  await page.getByLabel('Value of header 1', { exact: true }).fill('me');
  await submit(page, 'Send');
  await click(page, 'Send records');
  await click(page, 'A file');
  const file = { name: 'a.jsonl', mimeType: 'text/plain', buffer: Buffer.from('\ufeff{"a":1.0}\r\n\r\n[2]') };
  await page.getByLabel('JSON or JSON lines').setInputFiles(file);
  await submit(page, 'Send');
  await shows(page, (await consume('live')).toReversed());
  const read = await node.kcat(['-C', '-t', 'live', '-e', '-f', '%k|%h|%s\n']);
  const sent = ['||first', '||second', 'k|by=me|{"id": 12345678901234567890}', '||{"a":1.0}', '||[2]'];
  assert.deepEqual(read.match(/.+/g).sort(), sent.sort());

  await node.api('POST', '/v1/topics/live/records?partition=1', Buffer.from('7\n'.repeat(1000)));
  await page.getByText('About 975 records came too fast to show').waitFor();
  await screenshots(page, 'records-live');
});

test('dead letters are grouped, corrected and replayed once', async (t) => {
  writeFileSync(join(node.dir, 'billing.yaml'), PIPELINE);
  await node.cli(['apply', join(node.dir, 'billing.yaml')]);
  const bad = [-5, -12.5, -300].map((total, id) => JSON.stringify({ id, total }));
  bad.push('{"id": 3, "total": 20', '{"id": 4, "total": 7', MARKUP);
  await node.kcat(['-P', '-t', 'invoices'], bad.join('\n'));
  await eventually(async () => assert.equal((await node.api('GET', '/v1/dead-letters/invoices.dead')).waiting, 6));
  await node.cli(['pipeline', 'pause', 'billing']);

  const page = await openConsole(t, node, '#/dead-letters');
  await eventually(async () => assert.equal((await rowsOf(page, 'Dead letter topics'))[0].Waiting, '6'));
  await screenshots(page, 'dead-letters');
  await page.getByRole('link', { name: 'invoices.dead' }).click();
  await page.getByText('6 waiting').waitFor();
  const [frequent] = await rowsOf(page, 'Reasons');
  assert.deepEqual([frequent.Letters, frequent.Stage], ['3', 'billing.check']);
  assert.match(frequent.Reason, /the total is -…/);

  await rows(page).filter({ hasText: '"total": 20' }).click();
  await screenshots(page, 'dead-letter-topic');
  await click(page, 'Correct and replay');
  await page.getByRole('dialog').getByLabel('Value', { exact: true }).fill('{"id": 3, "total": 20}');
  await screenshots(page, 'dead-letter-correct');
  await submit(page, 'Replay');
  await page.getByText('5 waiting').waitFor();
  await click(page, frequent.Reason);
  await shows(
    page,
    bad
      .slice(0, 3)
      .toReversed()
      .map((value) => ({ value })),
  );
  await click(page.getByRole('row').filter({ hasText: 'the total is' }), 'Replay');
  await submit(page, 'Replay');
  await page.getByText('2 waiting').waitFor();
  await click(page, 'Replay all');
  await submit(page, 'Replay');
  await page.getByText('0 waiting').waitFor();
  const read = (await node.kcat(['-C', '-t', 'invoices', '-e'])).match(/.+/g);
  assert.deepEqual(read, [...bad, '{"id": 3, "total": 20}', ...bad.toSpliced(3, 1)]);
});

test('the dialog of a replay says that a letter will be late', async (t) => {
  const text = `pipeline: timed
topics: {timed.in: {partitions: 1}, timed.out: , timed.dead: }
stages:
  count: {from: timed.in, to: timed.out, time: at, on_error: {dead_letter: timed.dead},
    plugin: builtin:aggregate, config: {by: [], window: 1m, late: reject, values: {n: count}}}`;
  await node.api('POST', '/v1/pipelines', { file: 'timed.yaml', text, plugins: {} });
  const send = (minutes) =>
    node.kcat(['-P', '-t', 'timed.in'], minutes.map((n) => `{"at":${1600002000 + n * 60}}`).join('\n'));
  await send([0, 1, 2]);
  await eventually(async () => assert.notEqual(await node.kcat(['-C', '-eq', '-t', 'timed.out']), ''));
  await send([0]);
  const page = await openConsole(t, node, '#/dead-letters/timed.dead');
  await page.getByText('1 waiting').waitFor();
  await click(page, 'Replay all');
  await page.getByRole('dialog').getByText('1 letter will be late in timed/count.').waitFor();
});

test('an empty topic shows its first record, whose timestamp beyond 2^53 keeps its digits', async (t) => {
  await node.api('POST', '/v1/topics', {
    name: 'far',
    settings: { 'message.timestamp.after.max.ms': '9223372036854775807' },
  });
  const page = await openConsole(t, node, '#/topics/far');
  await page.getByText('No records yet').waitFor();
  await node.api(
    'POST',
    '/v1/topics/far/records?format=records',
    Buffer.from('{"value":"x","timestamp":9007199254740993}'),
  );
  await page.getByText('9007199254740993').waitFor();
});
