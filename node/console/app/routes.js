// The addresses of the console, each with the module that shows it. A module's default export is the view.

/**
 * @typedef {object} Route
 * @property {string} path the address after `#/`; `:name` is a parameter
 * @property {string} [view] the module below views/
 * @property {string[]} styles the subjects whose views/SUBJECT/SUBJECT.css the view needs
 */

/** @type {Route[]} A path without parameters outranks one with them. */
export const ROUTES = [
  // main.js and main.css have the overview.
  { path: '', styles: [] },

  { path: 'pipelines', view: 'pipelines/list.js', styles: ['pipelines'] },
  { path: 'pipelines/:pipeline', view: 'pipelines/graph.js', styles: ['pipelines', 'editor', 'records'] },
  { path: 'pipelines/:pipeline/stages/:stage', view: 'pipelines/graph.js', styles: ['pipelines', 'editor', 'records'] },

  // No pipeline's name has a `+`.
  { path: 'pipelines/+', view: 'editor/edit.js', styles: ['editor', 'records'] },
  { path: 'pipelines/:pipeline/edit', view: 'editor/edit.js', styles: ['editor', 'records'] },
  { path: 'pipelines/:pipeline/versions', view: 'editor/versions.js', styles: ['editor'] },
  { path: 'pipelines/:pipeline/builds', view: 'editor/builds.js', styles: ['editor'] },

  { path: 'topics', view: 'topics/list.js', styles: ['topics'] },
  { path: 'topics/:topic/partitions', view: 'topics/partitions.js', styles: ['topics'] },
  { path: 'topics/:topic/settings', view: 'topics/settings.js', styles: ['topics'] },
  { path: 'groups', view: 'groups/list.js', styles: ['groups'] },
  { path: 'groups/:group', view: 'groups/group.js', styles: ['groups'] },

  { path: 'topics/:topic', view: 'records/records.js', styles: ['records'] },
  { path: 'topics/:topic/records/:partition/:offset', view: 'records/record.js', styles: ['records'] },
  { path: 'dead-letters', view: 'dead-letters/list.js', styles: ['records'] },
  { path: 'dead-letters/:topic', view: 'dead-letters/topic.js', styles: ['records'] },

  { path: 'sql', view: 'sql/query.js', styles: ['editor', 'sql'] },

  { path: 'schemas', view: 'schemas/list.js', styles: ['schemas'] },
  { path: 'schemas/:subject', view: 'schemas/subject.js', styles: ['schemas'] },
  { path: 'schemas/ids/:id', view: 'schemas/schema.js', styles: ['schemas'] },

  { path: 'cluster', view: 'cluster/brokers.js', styles: ['cluster'] },
  { path: 'cluster/users', view: 'cluster/users.js', styles: ['cluster'] },
  { path: 'cluster/acls', view: 'cluster/acls.js', styles: ['cluster'] },
];

/** This file lies beside main.js, so the relative URL also holds in the bundle. @param {string} view */
export const importView = (view) => import(`./views/${view}`);
