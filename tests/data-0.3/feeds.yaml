pipeline: feeds
topics:
  inbox: {partitions: 1}
  log: {partitions: 1}
  table: {partitions: 1}
  array: {partitions: 1}
  numbers: {partitions: 1}
plugins:
  files: {file: builtin:files, grants: {read: {inbox: inbox}}}
  lines:
    file: builtin:file-lines
    grants: {files: {log: app.log, old: app.log.1, table: table.csv, array: inbox/array.json}}
sources:
  inbox: {plugin: files, config: {pattern: "*"}, to: inbox}
  log: {plugin: lines, config: {file: log, rotated: old, follow: true}, to: log}
  table: {plugin: lines, config: {file: table, header: true}, to: table}
  array: {plugin: lines, config: {file: array}, to: array}
  # At this rate, each start sends one record.
  numbers: {plugin: builtin:generate, config: {rate: 0.0001, count: 2, value: $sequence}, to: numbers}
