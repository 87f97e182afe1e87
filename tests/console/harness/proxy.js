// A reverse proxy that serves a node below a path prefix. It can also serve the console's files from the disk, so that
// a change of them needs no build.
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import http from 'node:http';
import https from 'node:https';
import { extname, join } from 'node:path';

const CONSOLE = join(import.meta.dirname, '../../../node/console');
const TYPES = { '.html': 'text/html', '.js': 'text/javascript', '.css': 'text/css', '.svg': 'image/svg+xml' };

/**
 * `node` needs only a `url`. With `keepHost: false` the node gets its own address as the Host header, as from nginx
 * with its defaults. Returns the console's `url`, and `stop`.
 */
export async function startProxy(
  node,
  { prefix = '/', fromDisk = Boolean(process.env.CONSOLE_FROM_DISK), keepHost = true, port = 0 } = {},
) {
  const server = http.createServer((request, response) => {
    if (!`${request.url}/`.startsWith(prefix)) return response.writeHead(404).end();
    const path = `/${request.url.slice(prefix.length)}`;
    const file = path === '/' ? '/index.html' : path;
    if (fromDisk && !file.startsWith('/v1/') && extname(file) in TYPES) serveFile(file, response);
    else forward(node, path, keepHost, request, response);
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  server.unref();
  const stop = () => server.close().closeAllConnections();
  return { url: `http://127.0.0.1:${server.address().port}${prefix}`, stop };
}

async function serveFile(file, response) {
  const policy = (await readFile(join(CONSOLE, 'content-security-policy.txt'), 'utf8')).trim();
  const body = await readFile(join(CONSOLE, 'app', join('/', file))).catch(() => null);
  const headers = { 'content-type': `${TYPES[extname(file)]}; charset=utf-8`, 'content-security-policy': policy };
  response.writeHead(body ? 200 : 404, headers).end(body);
}

function forward(node, path, keepHost, request, response) {
  const { protocol, hostname, port, host } = new URL(node.url);
  const headers = { ...request.headers, ...(!keepHost && { host }) };
  const options = { hostname, port, path, method: request.method, headers, ca: node.ca };
  const upstream = (protocol === 'https:' ? https : http).request(options, (answer) => {
    response.writeHead(answer.statusCode, answer.headers).flushHeaders();
    answer.on('error', () => response.destroy()).pipe(response);
  });
  upstream.on('error', () => (response.headersSent ? response.destroy() : response.writeHead(502).end('Bad Gateway')));
  response.on('close', () => response.writableFinished || upstream.destroy());
  request.pipe(upstream);
}
