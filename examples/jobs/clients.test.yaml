- name: counts a client once in each hour
  input:
    clients.log:
      - '10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 1'
      - '10.0.0.2 - - [01/Mar/2026:10:10:00 +0000] "GET / HTTP/1.1" 200 1'
      - '10.0.0.1 - - [01/Mar/2026:10:20:00 +0000] "GET / HTTP/1.1" 200 1'
      - '10.0.0.1 - - [01/Mar/2026:11:00:00 +0000] "GET / HTTP/1.1" 200 1'
  end: true
  output:
    clients:
      - value: {hour: "2026-03-01T10:00:00Z", clients: 2}
      - value: {hour: "2026-03-01T11:00:00Z", clients: 1}
