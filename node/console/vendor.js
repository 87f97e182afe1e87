// Writes app/vendor: one minified module for each file of libraries/, and the licences of the packages in them.
// With --check it writes nothing, and fails if app/vendor differs.
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';

import { build } from 'esbuild';

process.chdir(import.meta.dirname);
const VENDOR = 'app/vendor';

const { outputFiles, metafile } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: ['libraries/*.js'],
  outdir: VENDOR,
  bundle: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  legalComments: 'none',
  banner: { js: '// Written by vendor.js. The licences are in LICENSES.txt.' },
  preserveSymlinks: true,
  metafile: true,
  write: false,
});

const files = new Map();
for (const { path, text } of outputFiles) {
  const name = path.split(/[\\/]/).at(-1);
  files.set(name, text);
  files.set(name.replace(/js$/, 'd.ts'), `export * from '../../libraries/${name}';\n`);
}

const packageOf = (path) => path.match(/.*node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1] ?? [];
// Dagre comes with graphlib bundled.
const packages = new Set([...Object.keys(metafile.inputs).flatMap(packageOf), '@dagrejs/graphlib']);
const licences = [...packages].sort().map((name) => {
  const read = (file) => readFileSync(`node_modules/${name}/${file}`, 'utf8');
  const licence = readdirSync(`node_modules/${name}`).find((file) => /^licen[cs]e/i.test(file));
  return `== ${name} ${JSON.parse(read('package.json')).version}\n\n${read(licence).trim()}\n`;
});
files.set('LICENSES.txt', licences.join('\n'));

if (process.argv.includes('--check')) {
  const present = new Map(readdirSync(VENDOR).map((name) => [name, readFileSync(`${VENDOR}/${name}`, 'utf8')]));
  const names = new Set([...files.keys(), ...present.keys()]);
  const stale = [...names].filter((name) => files.get(name) !== present.get(name));
  if (stale.length > 0) {
    console.error(`${VENDOR} is out of date (${stale.join(', ')}): run \`node node/console/vendor.js\``);
    process.exit(1);
  }
} else {
  rmSync(VENDOR, { recursive: true, force: true });
  mkdirSync(VENDOR);
  files.forEach((text, name) => writeFileSync(`${VENDOR}/${name}`, text));
}
