// The page that the views of the cluster share.
import { href } from '../../lib/router.js';
import { Page } from '../../ui.js';
import { html } from '../../vendor/preact.js';

const TABS = [
  { id: 'brokers', label: 'Brokers', href: href('cluster') },
  { id: 'users', label: 'Users', href: href('cluster', 'users') },
  { id: 'acls', label: 'Access control', href: href('cluster', 'acls') },
];

/** @param {import('../../ui/page.js').Parts & {tab: string}} props */
export const ClusterPage = (props) => html`<${Page} title="Cluster" tabs=${TABS} ...${props} />`;
