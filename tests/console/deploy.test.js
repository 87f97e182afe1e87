// Hot deploy and versions, on a node that requires signatures.
import assert from 'node:assert/strict';
import {
  chmodSync,
  copyFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';
import { BINARY } from './harness/node.js';
import { rowsOf } from './harness/tables.js';

const dir = mkdtempSync(join(tmpdir(), 'millstream-deploy-'));
const pathOf = (name) => join(dir, name);
const button = (within, name) => within.getByRole('button', { name, exact: true });
let node;

/** Returns a component that the build of the binary has made, with a custom section that makes it another one. */
function component(name) {
  const build = join(dirname(BINARY), 'build', 'millstream-builtin');
  const folders = readdirSync(build);
  const changed = (path) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const [newest] = folders.map((folder) => join(build, folder, 'out', name)).sort((a, b) => changed(b) - changed(a));
  return Buffer.concat([readFileSync(newest), Buffer.from([0, 2, 1, 0x78])]);
}

before(async () => {
  writeFileSync(pathOf('trusted'), '');
  writeFileSync(pathOf('pseudonyms'), 'a key with more than sixteen bytes');
  const config = { 'plugin.signature.policy': 'required', 'plugin.signature.keys': pathOf('trusted') };
  node = await startNode({ config: { ...config, 'plugin.secrets.dir': dir } });
  chmodSync(pathOf('pseudonyms'), 0o644);
  await node.cli(['plugin', 'keygen', pathOf('key')]);
  copyFileSync(pathOf('key.pub'), pathOf('trusted'));
  for (const name of ['filter.wasm', 'mask.wasm', 'pseudonymize.wasm']) {
    writeFileSync(pathOf(name), component(name));
    await node.cli(['plugin', 'sign', pathOf(name), '--key', pathOf('key')]);
  }
  const text = `pipeline: shop
topics: {orders: {partitions: 2}, clean: {partitions: 2}}
plugins:
  privacy: {file: filter.wasm, config: {header: none, exists: false}}
stages:
  tidy: {from: orders, plugin: privacy, to: clean, on_error: skip}
`;
  writeFileSync(pathOf('shop.yaml'), text);
  await node.cli(['apply', pathOf('shop.yaml')]);
});
after(async () => {
  await node.stop();
  rmSync(dir, { recursive: true });
});

const versions = async () => (await node.api('GET', '/v1/versions')).shop.privacy;

async function configure(dialog, config) {
  await dialog.getByText('Another configuration').click();
  await dialog.getByLabel('Configuration').fill(config);
}

test('a component is compared with the running version before it is deployed', async (t) => {
  const text = `pipeline: cards
topics: {cards: {partitions: 1}, kept: {partitions: 1}}
plugins: {f: {file: filter.wasm, config: {header: none, exists: false}}}
stages: {keep: {from: cards, plugin: f, to: kept}}
`;
  writeFileSync(pathOf('cards.yaml'), text);
  await node.cli(['apply', pathOf('cards.yaml')]);
  t.after(() => node.api('DELETE', '/v1/pipelines/cards'));
  await node.kcat(['-P', '-t', 'cards'], '{"card":"1234"}\n');
  const page = await openConsole(t, node, '#/pipelines/cards/versions');
  await page.locator('input[type=file]').setInputFiles([pathOf('filter.wasm'), pathOf('filter.wasm.sig')]);
  const dialog = page.getByRole('dialog');
  await button(dialog, 'Compare').click();
  await dialog.getByText('No difference on these records').waitFor();
  await configure(dialog, '{"header": "none", "exists": true}');
  await dialog.getByText('No difference on these records').waitFor({ state: 'detached' });
  await button(dialog, 'Compare').click();
  await dialog.getByText('- output: {"card":"1234"}').waitFor();
  await checkAccessibility(page);
  await screenshots(page, 'deploy-diff');
});

test('a dropped component is tried on a partition, compared, promoted, kept by an edit, and rolled back', async (t) => {
  const page = await openConsole(t, node, '#/pipelines/shop', { allowErrors: /status of 422/ });
  const dataTransfer = await page.evaluateHandle(
    (base64) => {
      const transfer = new DataTransfer();
      transfer.items.add(new File([Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0))], 'mask.wasm'));
      return transfer;
    },
    readFileSync(pathOf('mask.wasm'), 'base64'),
  );
  await page.getByRole('link', { name: /^stage tidy/ }).dispatchEvent('drop', { dataTransfer });
  const dialog = page.getByRole('dialog');
  await button(dialog, 'Add its .sig file').waitFor();
  await dialog.locator('input[type=file]').setInputFiles(pathOf('mask.wasm.sig'));
  const { sha256 } = JSON.parse(await node.cli(['plugin', 'inspect', pathOf('mask.wasm'), '--json']));
  await dialog.getByText(sha256.slice(0, 12)).waitFor();
  await button(dialog, 'Try on some first').click();
  await dialog.getByLabel('Partitions').fill('1');
  await configure(dialog, '{"hide": ["card"]}');
  await screenshots(page, 'deploy-dialog');
  await checkAccessibility(page);
  await button(dialog, 'Deploy').click();
  await page.waitForURL(/versions$/);
  assert.deepEqual((await versions()).canary, { version: 2, partitions: [1] });

  await node.kcat(['-P', '-t', 'orders', '-p', '0'], '{"card":1}\n{"card":2}\ntext\n');
  await node.kcat(['-P', '-t', 'orders', '-p', '1'], '{"card":3}\ntext\n');
  const figures = (name) => page.getByRole('row', { name }).getByRole('cell').allInnerTexts();
  await eventually(async () => {
    assert.deepEqual(await figures('Records in'), ['3', '2']);
    assert.deepEqual(await figures('Rejected records'), ['0', '1 (50%)']);
  });
  for (const time of await figures('Call time, median')) assert.match(time, /^[\d.,]+\s(µs|ms|s)$/);
  await screenshots(page, 'deploy-canary');
  await checkAccessibility(page);
  await button(page, 'Promote').click();
  await button(dialog, 'Promote').click();
  await page.getByRole('region', { name: 'Canary of privacy' }).waitFor({ state: 'detached' });
  assert.deepEqual(
    (await rowsOf(page, 'Versions of privacy')).map((row) => row.Version),
    ['2 Active', '1 Previous'],
  );

  await page.getByRole('link', { name: 'Edit' }).click();
  const editor = page.getByRole('textbox', { name: 'Pipeline file' });
  const { text } = await node.api('GET', '/v1/pipelines/shop/file');
  await editor.press('Control+a');
  await page.keyboard.insertText(text.replace('header: none, exists: false', 'hide: [card]'));
  await button(page, 'Review and apply').click();
  assert.ok(await dialog.getByLabel('Keep the component').isChecked());
  await button(dialog, 'Apply').click();
  await page.waitForURL(/pipelines\/shop$/);
  assert.equal((await versions()).active, 2);

  await page.getByRole('link', { name: 'Versions', exact: true }).click();
  await button(page, 'Roll back to version 1').click();
  await screenshots(page, 'deploy-roll-back');
  await button(dialog, 'Roll back').click();
  await dialog.waitFor({ state: 'detached' });
  assert.equal((await versions()).active, 1);
});

test('a component that asks for a secret is chosen by keyboard, rejected, and then approved', async (t) => {
  const page = await openConsole(t, node, '#/pipelines/shop/stages/tidy?tab=deploy');
  const dialog = page.getByRole('dialog');
  async function deploy() {
    const chooser = page.waitForEvent('filechooser');
    await button(page, 'Deploy a file').press('Enter');
    await (await chooser).setFiles([pathOf('pseudonymize.wasm'), pathOf('pseudonymize.wasm.sig')]);
    await dialog.getByText('Reads secrets').waitFor();
    await dialog.getByText('Needs approval').waitFor();
    await configure(dialog, '{"fields": ["card"]}');
    await button(dialog, 'Deploy').click();
    await page.waitForURL(/versions$/);
  }
  await button(page, 'Deploy a file').waitFor();
  await screenshots(page, 'deploy-panel');
  const { active } = await versions();
  await deploy();
  await button(page, 'Reject').click();
  await button(dialog, 'Reject').click();
  await page.locator('.plugin-pending').waitFor({ state: 'detached' });
  const rejected = await versions();
  assert.deepEqual([rejected.active, rejected.waiting, rejected.rejections.length], [active, undefined, 1]);

  await deploy();
  await button(page, 'Approve').click();
  await dialog.getByLabel('Secrets').fill('pseudonyms');
  await screenshots(page, 'deploy-approve');
  await button(dialog, 'Approve and run').click();
  // The node warns that other users can read the secret's file.
  await dialog.getByText(/^Plugin "privacy": .*secret/).waitFor();
  await button(page.getByRole('dialog', { name: /^Approved version/ }), 'Done').click();
  assert.deepEqual((await versions()).granted, { secrets: ['pseudonyms'] });
  await node.kcat(['-P', '-t', 'orders', '-p', '0'], '{"card":"last"}\n');
  await eventually(async () => assert.match(await node.kcat(['-C', '-eq', '-t', 'clean']), /"card":"[0-9a-f]{32}"/));
});
