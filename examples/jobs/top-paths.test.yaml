- name: ranks the paths of each day
  input:
    top-paths.log:
      - '10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET /a HTTP/1.1" 200 1'
      - '10.0.0.1 - - [01/Mar/2026:11:00:00 +0000] "GET /b HTTP/1.1" 200 1'
      - '10.0.0.2 - - [01/Mar/2026:23:59:59 +0000] "GET /b?page=2 HTTP/1.1" 200 1'
      - '10.0.0.1 - - [02/Mar/2026:00:00:00 +0000] "GET /a HTTP/1.1" 200 1'
  end: true
  output:
    top-paths:
      - value: {day: "2026-03-01", rank: 1, path: /b, requests: 2}
      - value: {day: "2026-03-01", rank: 2, path: /a, requests: 1}
      - value: {day: "2026-03-02", rank: 1, path: /a, requests: 1}
