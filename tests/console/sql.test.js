// The SQL editor: a query, its errors, the user's rights, and the pipeline that is made of it.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { eventually, openConsole, screenshots, startNode } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)>';
const ORDERS = [
  '{"shop":"north","total":9007199254740993.10}',
  '{"shop":"north","total":0.25}',
  `{"shop":"${HOSTILE}","total":null}`,
];
const TOTALS = 'SELECT shop, sum(total) AS total\nFROM "web-orders"\nGROUP BY shop';

let node;
before(async () => {
  node = await startNode({ secure: true });
  for (const name of ['web-orders', 'salaries']) await node.api('POST', '/v1/topics', { name, partitions: 2 });
  await node.kcat(['-P', '-t', 'web-orders'], ORDERS.join('\n'));
});
after(() => node.stop());

const button = (page, name) => page.getByRole('button', { name, exact: true });
const editorOf = (page) => page.getByRole('textbox', { name: 'Query' });
const cellsOf = (page) => page.getByRole('table', { name: 'Result' }).locator('td').allInnerTexts();

async function ask(page, text) {
  await editorOf(page).press('Control+a');
  await page.keyboard.insertText(text);
  await page.keyboard.press('Control+Enter');
}

test('a query is picked, corrected, and saved as a pipeline that has the same result', async (t) => {
  const page = await openConsole(t, node, '#/sql', { user: 'admin', password: node.password, allowErrors: /422/ });
  await button(page, 'web-orders').click();
  await button(page, 'total').waitFor();
  assert.equal(await editorOf(page).innerText(), 'SELECT * FROM "web-orders"');
  await button(page, 'Run').click();
  await page.getByText('3 rows from 3 records').waitFor();
  await page.getByLabel('Read as').selectOption('Read as events');

  await ask(page, 'SELECT shop,\n  totl FROM "web-orders"');
  await page.getByRole('list', { name: 'Problems' }).getByText('Line 2').waitFor();
  assert.equal(await page.locator('.cm-lintRange').innerText(), 'totl');

  await ask(page, TOTALS);
  await eventually(async () =>
    assert.deepEqual(await cellsOf(page), [HOSTILE, 'NULL', 'north', '9007199254740993.35']),
  );
  await screenshots(page, 'sql');

  await button(page, 'Save as a pipeline').click();
  await page.getByRole('dialog').getByLabel('Name').fill('totals');
  await button(page, 'Open in the editor').click();
  await button(page, 'Review and apply').click();
  await button(page.getByRole('dialog', { name: 'Plan for totals' }), 'Apply').click();
  await page.waitForURL(/pipelines\/totals$/);
  assert.match((await node.api('GET', '/v1/pipelines/totals/file')).text, /read: \{web-orders: events\}/);
  const rowsOf = async (sql) => (await node.api('POST', '/v1/sql', { sql: `${sql} ORDER BY shop` })).rows;
  const expected = await rowsOf(TOTALS);
  await eventually(async () => assert.deepEqual(await rowsOf('SELECT * FROM totals'), expected));
});

test('a user asks only the topics that she may read', async (t) => {
  const alice = { user: 'alice', password: 'a long password of hers' };
  await node.addUser(alice.user, alice.password, [['READ', 'TOPIC', 'web-orders']]);
  const page = await openConsole(t, node, '#/sql', { ...alice, allowErrors: /403/ });
  await ask(page, 'SELECT count(*) FROM salaries');
  await page.getByText('needs READ on topic salaries').waitFor();
  await assert.rejects(node.api('GET', '/v1/topics/salaries/columns', undefined, alice), { status: 403 });
  await ask(page, 'SELECT count(*) FROM "web-orders"');
  await eventually(async () => assert.deepEqual(await cellsOf(page), ['3']));
  assert.equal(await button(page, 'salaries').or(button(page, 'Save as a pipeline')).count(), 0);
});
