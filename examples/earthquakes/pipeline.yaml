# A catalogue of earthquakes, from a file to topics by magnitude: a source, an ingest, two stages, a view and a sink.
pipeline: earthquakes

topics:
  quakes:                     # lines of the catalogue
    partitions: 3
  quakes.reports:             # the same, from anybody who reports one
    partitions: 1
  quakes.strong:              # JSON, of magnitude 5 and more
    partitions: 1
  quakes.light:               # of magnitude 3 and more
    partitions: 1
  quakes.small:
    partitions: 1
  quakes.rejected:
    partitions: 1
  quakes.per-day:             # how many of each region and day, and the strongest: compaction leaves the newest result
    partitions: 1
    config:
      cleanup.policy: compact

# All of these ship with the binary.
plugins:
  file-lines:
    file: builtin:file-lines
    config: {file: catalogue, skip_lines: 1, follow: true}
    grants:
      files: {catalogue: earthquakes.csv}   # below the node's plugin.files.dirs
  check:
    file: builtin:csv-lines
    config:
      columns: [DateTime, Latitude, Longitude, Depth, Magnitude, MagType, NbStations, Gap, Distance, RMS, Source, EventID]
      numbers: [Latitude, Longitude, Depth, Magnitude, NbStations, Gap, Distance, RMS]
      output: line
  parse:
    file: builtin:csv-lines
    config:
      columns: [DateTime, Latitude, Longitude, Depth, Magnitude, MagType, NbStations, Gap, Distance, RMS, Source, EventID]
      numbers: [Latitude, Longitude, Depth, Magnitude, NbStations, Gap, Distance, RMS]
      key: EventID
      routes:
        - {column: Magnitude, gte: 5, to: quakes.strong}
        - {column: Magnitude, gte: 3, to: quakes.light}
  mask:
    file: builtin:mask
    config:
      hide: [Source]
      remove: [EventID, NbStations]
      round: {Latitude: 0, Longitude: 0}
  csv:
    file: builtin:file-sink
    config: {name: strong, columns: [EventID, DateTime, Magnitude], other_fields: drop, roll_ms: 10s}
    grants:
      write: {out: out}                     # below the node's plugin.write.dirs

sources:
  catalogue:
    plugin: file-lines
    to: quakes

ingests:
  check-reports:              # a report that is no line of the catalogue is refused, and its producer told why
    topic: quakes.reports
    plugin: check

stages:
  parse:
    from: [quakes, quakes.reports]
    plugin: parse
    to: [quakes.small, quakes.light, quakes.strong]
    on_error:
      dead_letter: quakes.rejected
  per-day:
    from: [quakes.small, quakes.light, quakes.strong]
    plugin: builtin:aggregate
    config:
      by: [Source, {first: 10, of: DateTime}]   # a network measures its own region; the day is like 2016/01/01
      values: {earthquakes: count, strongest: {max: Magnitude}}
    to: quakes.per-day

views:
  quakes.strong.public:       # the same records at the same offsets, for readers who are not to know all of it
    from: quakes.strong
    plugin: mask

sinks:
  save:
    from: quakes.strong
    plugin: csv
