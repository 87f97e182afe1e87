// The first steps on a node without pipelines.
import { useSession } from '../../lib/session.js';
import { Button, CopyButton } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { StartDemo } from '../pipelines/demo.js';

/** Returns commands that reach this node. @param {string} kafka @param {boolean} isSecured */
function commandsFor(kafka, isSecured) {
  const login = isSecured ? ' --client-config client.properties' : '';
  // A listener on all interfaces is reached as this page is.
  const bootstrap = `--bootstrap ${kafka.replace(/^(0\.0\.0\.0|\[::\])(?=:)/, location.hostname)}${login}`;
  return [
    `millstream topic create orders ${bootstrap}`,
    `echo '{"id":1}' | millstream produce --topic orders ${bootstrap}`,
    `millstream consume --topic orders --from beginning --until-end ${bootstrap}`,
  ];
}

/** A small pipeline, as an ornament. */
const SKETCH = html`<svg class="sketch" viewBox="0 0 360 120" aria-hidden="true">
  <path class="sketch-edge" d="M64 60h36M152 60h36M252 60c24 0 20-32 44-32M252 60c24 0 20 32 44 32" />
  <rect class="sketch-part" x="1" y="38" width="64" height="44" rx="8" />
  <rect x="100" y="48" width="52" height="24" rx="12" />
  <rect class="sketch-part" x="188" y="38" width="64" height="44" rx="8" />
  <rect x="296" y="16" width="62" height="24" rx="12" />
  <rect x="296" y="80" width="62" height="24" rx="12" />
  <path class="sketch-text" d="M14 54h24M14 66h38M114 60h24M201 54h30M201 66h20M310 28h34M310 92h24" />
</svg>`;

/** @param {{kafka: string}} props */
export function Welcome({ kafka }) {
  const { may, login } = useSession();
  const commands = commandsFor(kafka, login !== 'none');
  return html`<section class="card welcome" aria-label="Get started">
    <div class="stack">
      ${SKETCH}
      <div>
        <h2>Watch records flow</h2>
        <p class="muted">
          The demo checks, enriches and sums up the orders of a made-up shop. It has its own topics, and you can remove it again.
        </p>
      </div>
      ${
        may.alter_pipelines
          ? html`<div class="row">
            <${StartDemo} kind="primary" /><${Button} href="#/pipelines/+">Write a pipeline<//>
          </div>`
          : html`<p class="muted">To start it, you need the permission to alter pipelines.</p>`
      }
    </div>
    <div class="stack">
      <div>
        <h2>Or send your own</h2>
        <p class="muted">Any Kafka client can connect to <code>${kafka}</code>.</p>
      </div>
      ${commands.map(
        (command) =>
          html`<div class="command code-block"><code>${command.split(' ').map((word, at) => html`${at > 0 && ' '}<span class="nowrap">${word}</span>`)}</code><${CopyButton} text=${command} label="Copy the command" /></div>`,
      )}
      ${
        login !== 'none' &&
        html`<p class="muted small">This node is secured, so <code>client.properties</code> must have your login, as for Kafka's own tools.</p>`
      }
    </div>
  </section>`;
}
