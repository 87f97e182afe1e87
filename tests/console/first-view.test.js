// The first view comes from the bundle that the build script writes.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { openConsole, startNode, startProxy } from './harness.js';

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

test('below a path prefix, the first view needs at most 8 requests, and later views share its modules', async (t) => {
  const proxy = await startProxy(node, { prefix: '/tools/millstream/', fromDisk: false });
  const page = await openConsole(t, proxy);
  t.after(proxy.stop);
  await page.getByText('All is well').waitFor();
  await page.locator('.charts').waitFor();
  const requested = async () => {
    const urls = await page.evaluate(() => performance.getEntriesByType('resource').map(({ name }) => name));
    return urls.map((url) => url.replace(proxy.url, ''));
  };
  // Polling repeats requests, and no view waits for the tab's icon.
  const first = [...new Set(['index.html', ...(await requested())])].filter((path) => path !== 'logo.svg');
  assert.ok(first.length <= 8, first.join(' '));
  assert.deepEqual(first.filter((path) => !path.startsWith('v1/')).sort(), ['index.html', 'main.css', 'main.js']);

  await page.getByRole('link', { name: 'Topics', exact: true }).click();
  await page.getByText('No topics yet').waitFor();
  assert.deepEqual(
    (await requested()).filter((path) => /main\.js|preact/.test(path)),
    ['main.js'],
  );
});
