# The number of earthquakes in each month, and the strongest one.
#
#   millstream run quakes-by-month.yaml --until-end < ../earthquakes/earthquakes.csv
pipeline: quakes-by-month

topics:
  quakes.rejected:

sources:
  catalogue: {plugin: builtin:stdin, to: quakes.lines}

stages:
  parse:
    from: quakes.lines
    time: {field: DateTime, format: "%Y/%m/%d %H:%M:%S%.f"}
    plugin: builtin:csv-lines
    config: {numbers: [Magnitude]}    # the names of the columns come from the header line
    to: quakes.parsed
    on_error: {dead_letter: quakes.rejected}
  monthly:
    from: quakes.parsed
    plugin: builtin:aggregate
    config: {by: [], window: 1mo, grace: 1d, values: {earthquakes: count, strongest: {max: Magnitude}}}
    to: quakes.months
  format:
    from: quakes.months
    plugin: builtin:jq
    config: {program: '{month: (.start / 1000 | strftime("%Y-%m")), earthquakes, strongest}'}
    to: quakes-by-month

sinks:
  print: {from: quakes-by-month, plugin: builtin:stdout}
