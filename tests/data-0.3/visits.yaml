pipeline: visits
topics: {visits: {partitions: 1}, visits.pages: {partitions: 1}}
plugins:
  lines: {file: builtin:file-lines, config: {file: visits}, grants: {files: {visits: visits.jsonl}}}
sources:
  lines: {plugin: lines, to: visits}
stages:
  pages:
    from: visits
    time: at
    plugin: builtin:aggregate
    config: {by: [page], window: 1m, values: {n: count}}
    to: visits.pages
