// Records that have a schema, and the views of the registry. The expected bytes are written out from Avro's rules.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { rowsOf } from './harness/tables.js';

const FIELDS = [
  { name: 'id', type: 'long' },
  { name: 'city', type: 'string' },
];
const NOTE = { name: 'note', type: ['null', 'string'], default: null };
const PIPELINE = `pipeline: shop
topics: {orders: {partitions: 1}, checked: {partitions: 1}, dead: {partitions: 1}}
stages:
  check: {from: orders, to: checked, plugin: builtin:jq, config: {program: .}, on_error: {dead_letter: dead}}
`;

let node;

const register = (subject, schema) => node.cli(['schema', 'register', subject, '-'], JSON.stringify(schema));
const click = (scope, name) => scope.getByRole('button', { name, exact: true }).first().click();
const values = (page) => page.locator('button.records-row .records-value').allTextContents();

before(async () => {
  node = await startNode();
  writeFileSync(join(node.dir, 'shop.yaml'), PIPELINE);
  await node.cli(['apply', join(node.dir, 'shop.yaml')]);
  await register('orders-value', { type: 'record', name: 'Order', fields: FIELDS });
  await node.cli(['produce', '-t', 'orders'], '{"id": 1, "city": "Oslo"}\n{"id": 9007199254740993, "city": "Quito"}');
  await register('orders-value', { type: 'record', name: 'Order', fields: [...FIELDS, NOTE] });
});
after(() => node.stop());

test('records are decoded, searched and encoded, and lead to their schema', async (t) => {
  const [oslo, quito] = ['{"id":1,"city":"Oslo"}', '{"id":9007199254740993,"city":"Quito"}'];
  const page = await openConsole(t, node, '#/dead-letters/dead');
  const shows = (expected) => eventually(async () => assert.deepEqual(await values(page), expected));
  await eventually(async () => {
    await click(page, 'Refresh');
    assert.deepEqual(await values(page), [quito, oslo]);
  });
  await page.show('#/pipelines/shop/stages/check');
  await page.locator('.flow-value', { hasText: oslo }).waitFor();
  await page.show(`#/topics/orders?by=jq&q=${encodeURIComponent('.city == "Oslo"')}`);
  await shows([oslo]);

  await page.locator('button.records-row').click();
  await screenshots(page, 'schema-record');
  await click(page, 'Hex');
  await page.getByText('00 00 00 00 01 02 08 4f 73 6c 6f').waitFor();
  await click(page, 'Edit and resend');
  const dialog = page.getByRole('dialog');
  const value = dialog.getByRole('textbox', { name: 'Value', exact: true });
  await value.fill((await value.inputValue()).replace('Oslo', 'Rome'));
  await screenshots(page, 'schema-resend');
  await click(dialog, 'Send');
  await dialog.waitFor({ state: 'detached' });

  await page.show('#/topics/orders');
  await click(page, 'Send records');
  page.allowErrors(/status of 422/);
  await value.fill('{"id": 2, "city": 5}');
  await click(dialog, 'Send');
  await dialog.getByRole('alert').getByText('field city').waitFor();
  await value.fill('{"id": 2, "city": "Bern"}');
  await click(dialog, 'Send');
  await dialog.waitFor({ state: 'detached' });
  // A copy keeps the schema of its original, and a new record gets the latest one.
  const sent = await node.kcat(['-C', '-t', 'orders', '-o', '2', '-e', '-q']);
  assert.equal(sent.trim(), '\0\0\0\0\x01\x02\x08Rome\n\0\0\0\0\x02\x04\x08Bern\0');

  await page.show('#/topics/orders/records/0/3');
  await page.getByRole('link', { name: 'Schema 2' }).click();
  await page.getByRole('link', { name: 'orders-value, version 2' }).click();
  await page.getByRole('heading', { name: 'Version 2' }).waitFor();
  await screenshots(page, 'schema-subject');
  await page.getByRole('combobox', { name: 'Compare with' }).selectOption('1');
  await page.locator('ins', { hasText: '"name": "note"' }).waitFor();
  assert.equal(await page.locator('ins, del').count(), 1);
  await screenshots(page, 'schema-differences');
  await checkAccessibility(page);

  await page.show('#/schemas');
  const row = { Subject: 'orders-value', Format: 'Avro', 'Latest version': '2', Id: '2' };
  await eventually(async () => assert.deepEqual(await rowsOf(page, 'Subjects'), [row]));
  await screenshots(page, 'schema-list');
});
