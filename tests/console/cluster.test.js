// A secured cluster of three brokers: logins, users, access control entries, moves, and a broker that dies.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, logIn, openConsole, screenshots, startNode } from './harness.js';

const ALICE = { user: 'alice', password: 'pässword: of alice' };

let node;
let admin;
before(async () => {
  node = await startNode({ secure: true, brokers: 3 });
  admin = { user: 'admin', password: node.password };
  for (const name of ['shop.orders', 'payments']) await node.api('POST', '/v1/topics', { name, partitions: 3 });
});
after(() => node.stop());

const sections = (page) => page.getByRole('navigation', { name: 'Main' }).getByRole('link').allTextContents();
const button = (parent, name) => parent.getByRole('button', { name, exact: true });
const tokensOf = async (name) => (await node.api('GET', '/v1/tokens')).filter(({ user }) => user === name);

test('an administrator adds a user, who sees only what the entries allow', async (t) => {
  const page = await openConsole(t, node, '#/cluster/users', admin);
  const dialog = page.getByRole('dialog');
  assert.deepEqual(await sections(page), [
    'Overview',
    'Pipelines',
    'Topics',
    'SQL',
    'Schemas',
    'Dead letters',
    'Groups',
    'Cluster',
  ]);
  await button(page, 'Add user').click();
  await dialog.getByLabel('Name').fill(ALICE.user);
  await dialog.getByLabel('Password').fill(ALICE.password);
  await button(dialog, 'Add user').click();
  await page.getByRole('cell', { name: 'alice', exact: true }).waitFor();
  await screenshots(page, 'users');

  await page.getByRole('link', { name: 'Access control' }).click();
  await button(page, 'Add entries').click();
  await dialog.getByLabel('Principal').fill('alice');
  await dialog.getByLabel('Match').selectOption('By prefix');
  await dialog.getByLabel('Name').fill('shop.');
  await dialog.getByLabel('Read').check();
  await dialog.getByLabel('Write').check();
  await checkAccessibility(page);
  await button(dialog, 'Add entries').click();
  const entry = 'Allow User:alice WRITE on topics that begin with shop.';
  await button(page, `Delete: ${entry}`).waitFor();
  await screenshots(page, 'acls');
  await button(page, `Delete: ${entry}`).click();
  await dialog.getByText(entry).waitFor();
  await button(dialog, 'Delete entry').click();
  await dialog.waitFor({ state: 'detached' });
  const read = { principal: 'User:alice', host: '*', permission: 'ALLOW', operation: 'READ' };
  const pattern = { resource_type: 'TOPIC', pattern_type: 'PREFIXED', name: 'shop.' };
  assert.deepEqual(await node.api('GET', '/v1/acls'), [{ ...read, ...pattern }]);

  const hers = await openConsole(t, node, '#/', { allowErrors: /status of 40[13]/ });
  await hers.getByLabel('User').fill('alice');
  await hers.getByLabel('Password').fill('wrong');
  await hers.keyboard.press('Enter');
  await hers.getByRole('alert').getByText('the password is wrong').waitFor();
  await checkAccessibility(hers);
  await screenshots(hers, 'login');
  await logIn(hers, ALICE.user, ALICE.password);
  await hers.getByRole('link', { name: 'shop.orders' }).waitFor();
  assert.deepEqual(await sections(hers), ['Topics', 'SQL', 'Schemas', 'Groups']);
  assert.equal(await hers.getByText('payments').count(), 0);
  await hers.show('#/cluster/users');
  await hers.getByText('User:alice needs DESCRIBE on the cluster').waitFor();
  assert.equal(await button(hers, 'Add user').count(), 0);

  assert.equal((await tokensOf('alice')).length, 1);
  await button(hers, 'Log out').click();
  await button(hers, 'Log in').waitFor();
  assert.deepEqual(await tokensOf('alice'), []);
});

test('after an expired login, the user continues with the text of a form', async (t) => {
  const bob = { user: 'bob', password: 'password of bob' };
  await node.addUser(bob.user, bob.password, [['ALTER', 'CLUSTER']]);
  await node.addUser('carol', 'password of carol');
  const page = await openConsole(t, node, '#/cluster/users', { ...bob, allowErrors: /status of 401/ });
  await button(page, 'Add user').click();
  const form = page.getByRole('dialog', { name: 'Add a user' });
  await form.getByLabel('Name').fill('dave');
  await form.getByLabel('Password').fill('password of dave');
  await node.api('DELETE', `/v1/tokens/${(await tokensOf('bob'))[0].id}`);
  await page.getByText('Your login has expired').waitFor();
  await page.keyboard.press('Escape');
  await logIn(page, bob.user, bob.password);
  await button(form, 'Add user').click();
  await page.getByRole('cell', { name: 'dave', exact: true }).waitFor();

  await button(page, 'Delete carol').click();
  await button(page.getByRole('dialog', { name: 'Delete the user carol?' }), 'Delete user').click();
  await page.getByRole('cell', { name: 'carol', exact: true }).waitFor({ state: 'detached' });
  await button(page, 'Set the password of dave').click();
  await page.getByRole('dialog').getByLabel('Password').fill('another password');
  await button(page, 'Set password').click();
  await page.getByText('Set the password of dave', { exact: true }).and(page.locator('.toast *')).waitFor();
  const session = await node.api('GET', '/v1/session', undefined, { user: 'dave', password: 'another password' });
  assert.equal(session.user, 'dave');
  assert.ok((await node.api('GET', '/v1/users')).every(({ user }) => user !== 'carol'));
});

test('a dead broker shows with its partitions, and a move can be cancelled', async (t) => {
  await node.api('POST', '/v1/topics', { name: 'moving', partitions: 1, replication_factor: 1 });
  const health = () => node.api('GET', '/v1/cluster');
  const move = (to) => node.api('POST', '/v1/cluster/moves', { moves: [{ topic: 'moving', partition: 0, to }] });
  await move([1]);
  const victim = await eventually(async () => {
    const { brokers, moving, controller } = await health();
    assert.ok(moving.count === 0 && brokers.every((broker) => broker.is_voter));
    return controller === 3 ? 2 : 3;
  });
  const page = await openConsole(t, node, '#/cluster', { ...admin, allowErrors: /status of 503/ });
  await page.getByText('3 of 3').waitFor();
  await screenshots(page, 'brokers');

  node.killBroker(victim);
  // The move never ends, because its target is dead.
  assert.equal((await move([victim])).done, 1);
  await page.getByRole('row', { name: new RegExp(`Broker ${victim}.*Fenced`) }).waitFor();
  const troubled = page.getByRole('table', { name: 'Partitions with problems' }).getByRole('link');
  await eventually(async () => {
    const names = (await health()).under_replicated.partitions.map(({ topic, partition }) => `${topic}-${partition}`);
    assert.ok(names.includes('payments-0'));
    assert.deepEqual((await troubled.allTextContents()).sort(), names.sort());
  });
  await page.getByRole('table', { name: 'Moves under way' }).getByText('moving-0').waitFor();
  await screenshots(page, 'brokers-failed');
  await button(page, 'Cancel moves…').click();
  await button(page.getByRole('dialog', { name: 'Cancel 1 move?' }), 'Cancel the moves').click();
  await page.getByRole('table', { name: 'Moves under way' }).waitFor({ state: 'detached' });
  assert.equal((await health()).moving.count, 0);
});
