// Serves the console's files from the disk in front of a running node, so that a change needs only a reload.
import { startProxy } from './harness/proxy.js';

const proxy = await startProxy({ url: process.argv[2] ?? 'http://127.0.0.1:9644' }, { fromDisk: true });
console.log(`console: ${proxy.url}`);
// The proxy alone does not keep the process running.
setInterval(() => {}, 1 << 30);
