- name: sums up each status and hour
  input:
    traffic.log:
      - '10.0.0.1 - - [01/Mar/2026:10:05:00 +0000] "GET / HTTP/1.1" 200 100'
      - '10.0.0.2 - - [01/Mar/2026:10:30:00 +0000] "GET /a HTTP/1.1" 404 7'
      - '10.0.0.1 - - [01/Mar/2026:10:59:59 +0000] "GET / HTTP/1.1" 200 50'
      - '10.0.0.1 - - [01/Mar/2026:11:00:00 +0000] "GET / HTTP/1.1" 200 1'
      - not a request
  end: true
  any_order: true
  output:
    traffic:
      - value: {hour: "2026-03-01T10:00:00Z", status: 200, requests: 2, bytes: 150}
      - value: {hour: "2026-03-01T10:00:00Z", status: 404, requests: 1, bytes: 7}
      - value: {hour: "2026-03-01T11:00:00Z", status: 200, requests: 1, bytes: 1}
    traffic.rejected: [not a request]
