// Starts nodes of the binary $MILLSTREAM on free ports, and calls their API and the command line.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';

/** How long a test waits. A long step that shows no progress, such as compiling a plugin, may take `WAIT_MAX_MS`. */
export const PATIENCE_MS = 120_000 * Number(process.env.MILLSTREAM_TEST_PATIENCE || 1);
export const WAIT_MAX_MS = 5 * PATIENCE_MS;
export const BINARY = resolve(process.env.MILLSTREAM ?? join(import.meta.dirname, '../../../target/debug/millstream'));
const FREE = '127.0.0.1:0';

/** Calls `check` until it does not throw, and returns its result. A new message of its error is progress. */
export async function eventually(check) {
  const began = Date.now();
  let changedAt = began;
  let message;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (error.message !== message) [message, changedAt] = [error.message, Date.now()];
      if (Date.now() - changedAt > PATIENCE_MS || Date.now() - began > WAIT_MAX_MS) throw error;
      await delay(100);
    }
  }
}

/**
 * Starts `millstream up`. Options: `secure`; `brokers`; `args` for more arguments; `config` for settings, such as
 * `{'num.partitions': 3}`.
 */
export async function startNode({ secure = false, brokers, args = [], config = {} } = {}) {
  const node = new Node(config);
  node.args = [...(secure ? ['--secure'] : []), ...(brokers ? ['--brokers', String(brokers)] : []), ...args];
  node.secure = secure;
  if (brokers) {
    const first = await freePorts(3 * brokers);
    [node.kafka, node.admin, node.interBroker] = [0, 1, 2].map((at) => `127.0.0.1:${first + at * brokers}`);
  }
  await node.start();
  return node;
}

/** Returns the first of `count` free ports in a row, below those that the system assigns for port 0. */
function freePorts(count) {
  return eventually(async () => {
    const first = 12_000 + Math.floor(Math.random() * 20_000);
    for (let port = first; port < first + count; port++) {
      const server = http.createServer().listen(port, '127.0.0.1');
      await once(server, 'listening');
      await once(server.close(), 'close');
    }
    return first;
  });
}

class Node {
  admin = FREE;
  interBroker = FREE;
  /** `kafka` is for clients, `url` the console of the first broker, and `urls` those of all. */
  kafka = FREE;
  url = '';
  urls = [];
  /** The password of the user `admin` of a secured node. */
  password = '';
  /** A directory that is deleted with the node. */
  dir = mkdtempSync(join(tmpdir(), 'millstream-console-'));
  log = '';

  constructor(config) {
    const variable = (key) => `MILLSTREAM_CONFIG_${key.toUpperCase().replaceAll('.', '_')}`;
    this.config = Object.fromEntries(Object.entries(config).map(([key, value]) => [variable(key), String(value)]));
  }

  /** Starts the node, after `kill` on the same ports. */
  async start() {
    const addresses = ['--listen', this.kafka.split(',')[0], '--admin', this.admin, '--inter-broker', this.interBroker];
    const args = ['up', '--json', '--while-stdin-is-open', '--data-dir', join(this.dir, 'data'), ...addresses];
    this.process = spawn(BINARY, [...args, ...this.args], { env: { ...process.env, ...this.config } });
    this.process.stderr.on('data', (text) => (this.log += text));
    this.ended = once(this.process, 'close');
    const failed = this.ended.then(() => Promise.reject(new Error(`the node has ended:\n${this.log}`)));
    const [line] = await Promise.race([once(createInterface(this.process.stdout), 'line'), failed]);
    const ready = JSON.parse(line);
    const scheme = this.secure ? 'https' : 'http';
    this.kafka = ready.kafka;
    this.urls = ready.admin.split(',').map((address) => `${scheme}://${address.replace(/^\w+:\/\//, '')}/`);
    this.url = this.urls[0];
    this.admin = new URL(this.url).host;
    if (!ready.security) return;
    this.password = ready.security.password;
    this.caFile = join(this.dir, 'data/security/authorities.pem');
    this.ca = readFileSync(this.caFile);
    this.token = (await this.api('POST', '/v1/login', {}, { user: 'admin', password: this.password })).token;
  }

  async kill(signal = 'SIGKILL') {
    this.process.kill(signal);
    await this.ended;
  }

  /** Kills one broker of `brokers`. */
  killBroker(id) {
    const tasks = `/proc/${this.process.pid}/task`;
    const children = readdirSync(tasks).flatMap(
      (task) => readFileSync(`${tasks}/${task}/children`, 'utf8').match(/\d+/g) ?? [],
    );
    const pid = children.find((child) => readFileSync(`/proc/${child}/cmdline`, 'utf8').includes(`/broker-${id}\0`));
    process.kill(Number(pid), 'SIGKILL');
  }

  async stop() {
    await this.kill('SIGTERM');
    rmSync(this.dir, { recursive: true, force: true });
  }

  /** Returns the answer, or throws an error with its `status`. A Buffer is sent as it is. The user is `admin` by default. */
  async api(method, path, body, { user, password, headers: extra } = {}) {
    const headers = { 'content-type': 'application/json', ...extra };
    if (user) headers.authorization = `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`;
    else if (this.token) headers.authorization = `Bearer ${this.token}`;
    const options = { method, headers, ca: this.ca, agent: false };
    const request = (this.secure ? https : http).request(new URL(path, this.url), options);
    request.end(body === undefined || Buffer.isBuffer(body) ? body : JSON.stringify(body));
    const [response] = await once(request, 'response');
    const text = Buffer.concat(await response.toArray()).toString();
    const status = response.statusCode;
    if (status >= 300) throw Object.assign(new Error(`${method} ${path}: ${status} ${text}`), { status });
    return response.headers['content-type'] === 'application/json' ? JSON.parse(text) : text;
  }

  /** Creates a user with entries such as `['READ', 'TOPIC', 'orders']`. A name that ends with `*` is a prefix. */
  async addUser(user, password, allowed = []) {
    await this.api('POST', '/v1/users', { user, password });
    const entries = allowed.map(([operation, resource_type, name = 'kafka-cluster']) => ({
      ...{ principal: `User:${user}`, host: '*', permission: 'ALLOW', operation, resource_type },
      pattern_type: /.\*$/.test(name) ? 'PREFIXED' : 'LITERAL',
      name: name.replace(/(.)\*$/, '$1'),
    }));
    if (entries.length > 0) await this.api('POST', '/v1/acls', entries);
  }

  /** Runs a command of the binary against this node, and returns its output. */
  cli(args, input) {
    const env = {
      MILLSTREAM_ADMIN: this.url.slice(0, -1),
      MILLSTREAM_BOOTSTRAP: this.kafka,
      XDG_CONFIG_HOME: this.dir,
    };
    if (this.secure) Object.assign(env, { MILLSTREAM_TOKEN: this.token, MILLSTREAM_ADMIN_CA: this.caFile });
    return run(BINARY, args, input, env);
  }

  /** Runs kcat against this node, on a secured one as `admin`, and returns its output. */
  kcat(args, input) {
    const login = ['security.protocol=SASL_SSL', 'sasl.mechanism=SCRAM-SHA-512', 'sasl.username=admin'];
    login.push(`sasl.password=${this.password}`, `ssl.ca.location=${this.caFile}`);
    const settings = this.secure ? login.flatMap((setting) => ['-X', setting]) : [];
    return run('kcat', ['-b', this.kafka, ...settings, ...args], input);
  }
}

function run(program, args, input, env) {
  const options = { env: { ...process.env, ...env }, maxBuffer: 1 << 28, timeout: PATIENCE_MS };
  return new Promise((resolve, reject) => {
    const child = execFile(program, args, options, (error, output) => (error ? reject(error) : resolve(output)));
    // A command that fails early does not read its input.
    child.stdin.on('error', () => {}).end(input);
  });
}
