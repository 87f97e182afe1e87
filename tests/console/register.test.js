// Registers schemas on a secured node, and compares them with what the registry has.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, openConsole, screenshots, startNode } from './harness.js';

const record = (name, ...fields) => JSON.stringify({ type: 'record', name, fields });
/** For each format: the name of a reference, its schema, and a schema that refers to it. */
const SCHEMAS = {
  AVRO: ['Item', record('Item', { name: 'id', type: 'long' }), record('Order', { name: 'item', type: 'Item' })],
  PROTOBUF: [
    'item.proto',
    'syntax = "proto3"; message Item { int64 id = 1; }',
    'syntax = "proto3"; import "item.proto"; message Order { Item item = 1; }',
  ],
  JSON: ['item.json', '{"type": "integer"}', '{"type": "object", "properties": {"item": {"$ref": "item.json"}}}'],
};

let node;
before(async () => (node = await startNode({ secure: true })));
after(() => node.stop());

const click = (page, name) => page.getByRole('button', { name, exact: true }).click();
const field = (page, name) => page.getByRole('dialog').getByLabel(name, { exact: true });
const latest = async (subject) =>
  JSON.parse(await node.api('GET', `/registry/subjects/${encodeURIComponent(subject)}/versions/latest`));

async function fillIn(page, subject, format, schema) {
  await page.show('#/schemas');
  await click(page, 'Register schema');
  await field(page, 'Subject').fill(subject);
  await field(page, 'Format').selectOption(format);
  await field(page, 'Schema').fill(schema);
}

async function isRegistered(page, version) {
  await click(page, 'Register');
  await page.getByRole('heading', { name: `Version ${version}`, exact: true }).waitFor();
}

async function isRefused(page, reason) {
  await click(page, 'Register');
  await page.getByRole('dialog').getByRole('alert').getByText(reason).waitFor();
}

test('each format is registered with a reference, and a new version must be valid and compatible', async (t) => {
  const page = await openConsole(t, node, '#/schemas', { user: 'admin', password: node.password });
  for (const [format, [name, part, whole]] of Object.entries(SCHEMAS)) {
    const subject = `parts/${name}`;
    await fillIn(page, subject, format, part);
    await isRegistered(page, 1);
    await fillIn(page, `${format}-value`, format, whole);
    await click(page, 'Add a reference');
    await field(page, 'Imported as').fill(name);
    await field(page, 'From subject').fill(subject);
    await isRegistered(page, 1);
    const { schemaType = 'AVRO', references } = await latest(`${format}-value`);
    assert.deepEqual([schemaType, references], [format, [{ name, subject, version: 1 }]]);
  }

  await page.show('#/schemas/AVRO-value');
  await page.getByRole('link', { name: 'parts/Item, version 1' }).waitFor();
  await click(page, 'New version');
  const { fields } = JSON.parse(await field(page, 'Schema').inputValue());
  page.allowErrors(/status of (409|422)/);
  await field(page, 'Schema').fill('{');
  await isRefused(page, 'Invalid schema');
  await field(page, 'Schema').fill(record('Order', ...fields, { name: 'note', type: 'string' }));
  await isRefused(page, 'incompatible with an earlier schema');
  await checkAccessibility(page);
  await screenshots(page, 'schema-register');
  await field(page, 'Schema').fill(record('Order', ...fields, { name: 'note', type: 'string', default: '' }));
  await isRegistered(page, 2);
  assert.equal((await latest('AVRO-value')).references.length, 1);
});

test('a user registers only the subjects that the user may write', async (t) => {
  const login = { user: 'alice', password: 'password-of-alice' };
  await node.addUser(login.user, login.password, [['WRITE', 'TOPIC', 'mine']]);
  const page = await openConsole(t, node, '#/schemas', { ...login, allowErrors: /status of 403/ });
  await fillIn(page, 'theirs-value', 'AVRO', '"string"');
  await isRefused(page, 'needs WRITE on subject theirs-value');
  await assert.rejects(latest('theirs-value'), { status: 404 });
  await field(page, 'Subject').fill('mine-value');
  await isRegistered(page, 1);
  assert.equal((await latest('mine-value')).schema, '"string"');
});

test('a user who may only read is not offered to register', async (t) => {
  const login = { user: 'bob', password: 'password-of-bob' };
  await node.addUser(login.user, login.password, [['READ', 'TOPIC', 'other']]);
  const page = await openConsole(t, node, '#/schemas', login);
  await page.getByText('No schemas to show').waitFor();
  assert.equal(await page.getByRole('button', { name: 'Register schema' }).count(), 0);
});
