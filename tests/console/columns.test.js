// JSON fields as columns of the record list.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

const click = (page, name) => page.getByRole('button', { name, exact: true }).click();
const read = (rows) => rows.map((row) => [...row.querySelectorAll('.records-field')].map((cell) => cell.textContent));
const shows = (page, expected) =>
  eventually(async () => assert.deepEqual(await page.locator('button.records-row').evaluateAll(read), expected));

test('chosen fields are shown exactly, also after a reload and in a search', async (t) => {
  const values = [
    '{"id": 9007199254740993, "user": {"name": "<b>Ann</b>"}, "a,b": [1, 0.10]}',
    '{"id": "007", "user": {"name": null}}',
    'plain text',
    `{"id": 3, "long": "${'x'.repeat(9000)}", "user": {"name": "Bo"}}`,
  ];
  await node.api('POST', '/v1/topics', { name: 'orders', partitions: 1 });
  await node.kcat(['-P', '-t', 'orders'], `${values.join('\n')}\n`);
  const page = await openConsole(t, node, '#/topics/orders?from=beginning');
  await click(page, 'Columns');
  for (const name of ['id', 'user.name']) await page.getByRole('checkbox', { name, exact: true }).check();
  await page.getByLabel('Another field').fill('a,b.1');
  await checkAccessibility(page);
  await screenshots(page, 'columns-dialog');
  await click(page, 'Show');
  const expected = [
    ['9007199254740993', '"<b>Ann</b>"', '0.10'],
    ['"007"', 'null', 'missing'],
    [],
    ['3', 'open to see', 'open to see'],
  ];
  await shows(page, expected);
  await page.getByText('plain text').waitFor();
  await screenshots(page, 'columns');
  await page.reload();
  await shows(page, expected);
  await page.getByLabel('Search for').fill('Ann');
  await page.keyboard.press('Enter');
  await shows(page, [expected[0]]);
});

test('records with a schema have columns too', async (t) => {
  const schema = JSON.stringify({ type: 'record', name: 'Sale', fields: [{ name: 'id', type: 'long' }] });
  await node.api('POST', '/v1/topics', { name: 'sales', partitions: 1 });
  await node.api('POST', '/registry/subjects/sales-value/versions', { schema });
  await node.cli(['produce', '-t', 'sales'], '{"id": 9223372036854775807}');
  await shows(await openConsole(t, node, '#/topics/sales?columns=id'), [['9223372036854775807']]);
});
