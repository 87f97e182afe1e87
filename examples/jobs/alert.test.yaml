- name: alerts when a minute with too many errors is over
  set: {THRESHOLD: 1}
  input:
    alert.log:
      - '10.0.0.1 - - [01/Mar/2026:10:00:01 +0000] "GET / HTTP/1.1" 500 1'
      - '10.0.0.2 - - [01/Mar/2026:10:00:30 +0000] "GET / HTTP/1.1" 404 1'
      - '10.0.0.1 - - [01/Mar/2026:10:00:40 +0000] "GET / HTTP/1.1" 200 1'
      - '10.0.0.1 - - [01/Mar/2026:10:01:00 +0000] "GET / HTTP/1.1" 500 1'
  output:
    alert.alerts: []
  then:
    - event_time: 2026-03-01T10:05:00Z
      output:
        alert.alerts:
          - value: {text: "2 errors in the minute from 2026-03-01T10:00:00Z", errors: 2}
