// Starts Chromium. The npm packages lie with the console.
import { createRequire } from 'node:module';
import { join } from 'node:path';

export const require = createRequire(join(import.meta.dirname, '../../../node/console/package.json'));

export function launchChromium() {
  return require('playwright-core').chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium' });
}
