// Takes the README's picture of the console: `node tests/console/screenshot.js` writes docs/console.png.
import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { openConsole, startNode } from './harness.js';

const PATH = join(import.meta.dirname, '../../docs/console.png');
const BYTES_MAX = 200_000;

const node = await startNode();
after(() => node.stop());

test('the graph of the demo, with the records of a stage', async (t) => {
  await node.api('POST', '/v1/demo');
  const page = await openConsole(t, node, '#/pipelines/demo');
  await page.setViewportSize({ width: 1600, height: 876 });
  await page.getByRole('link', { name: /^stage check/ }).click();
  await page.mouse.move(0, 0);
  await page.waitForFunction(() => {
    const fates = [...document.querySelectorAll('.flow-fate')].map((fate) => fate.textContent);
    const isReady =
      document.querySelectorAll('.rate.flowing').length === 9 && fates.slice(1, 3).includes('dead letter');
    // Without its timers, the page stays as it is.
    if (isReady) for (let id = setTimeout(() => {}); id > 0; id--) clearTimeout(id);
    return isReady;
  });
  await page.screenshot({ path: PATH });
  assert.ok(statSync(PATH).size < BYTES_MAX);
});
