- name: local times and pages are those of Node.js
  input:
    - value: { user: a, at: "2026-07-01T10:00:00Z", zone: Europe/Berlin, url: "https://shop.example/a/b?utm_campaign=c+1" }
    - value: { user: b, at: "2026-01-01T02:00:00Z", zone: US/Eastern, url: "HTTP://Shop.example:80/a/../ä" }
    - value: { user: c, at: "2026-01-01T02:00:00Z", zone: UTC, url: "http://" }
  output:
    - value: { user: a, local: "2026-07-01 12:00:00+02:00", offset: 7200000, host: shop.example, path: /a/b, campaign: c 1 }
    - value: { user: b, local: "2025-12-31 21:00:00-05:00", offset: -18000000, host: shop.example, path: /%C3%A4, campaign: null }
  rejected:
    - { index: 2, reason: Invalid URL }
