# Nexmark's queries q0 to q22, over the files of generate.py. Prices are cents. A bid's random `extra` breaks the last tie.
pipeline: nexmark

topics:
  person:
    partitions: 3
    config: {retention.ms: -1}
    columns: id bigint, name text, email text, credit_card text, city text, state text, date_time timestamp, extra text
  auction:
    partitions: 3
    config: {retention.ms: -1}
    columns: >-
      id bigint, item text, description text, initial_bid bigint, reserve bigint, date_time timestamp,
      expires timestamp, seller bigint, category bigint, extra text
  bid:
    partitions: 3
    config: {retention.ms: -1}
    columns: auction bigint, bidder bigint, price bigint, channel text, url text, date_time timestamp, extra text
  side:
    partitions: 1
    config: {retention.ms: -1}
    columns: id bigint, label text, date_time timestamp
  # The compacted results are tables, in which a record replaces the row of its key. The others are events.
  q0:
  q1:
  q2:
  q3:
  q4: {config: {cleanup.policy: compact}}
  q5:
  q6: {config: {cleanup.policy: compact}}
  q7:
  q8:
  q9: {config: {cleanup.policy: compact}}
  q10:
  q11:
  q12:
  q13:
  q14:
  q15: {config: {cleanup.policy: compact}}
  q16: {config: {cleanup.policy: compact}}
  q17: {config: {cleanup.policy: compact}}
  q18: {config: {cleanup.policy: compact}}
  q19: {config: {cleanup.policy: compact}}
  q20:
  q21:
  q22:

stages:
  q0:   # Each bid, unchanged.
    sql: SELECT auction, bidder, price, date_time, extra FROM bid
    to: q0

  q1:   # Each bid in euros.
    sql: SELECT auction, bidder, price * 0.908 AS euro_cents, date_time, extra FROM bid
    to: q1

  q2:   # The bids of a few auctions.
    sql: SELECT auction, price FROM bid WHERE auction % 123 = 0
    to: q2

  q3:   # The sellers of one category in three states.
    sql: |
      SELECT a.id AS auction, p.name, p.city, p.state
      FROM auction a JOIN person p ON p.id = a.seller
      WHERE p.state IN ('CA', 'ID', 'OR') AND a.category = 10
    to: q3

  q4:   # The average winning price of each category.
    sql: |
      WITH sold AS (
        SELECT a.id, a.category, max(b.price) AS price
        FROM auction a JOIN bid b ON b.auction = a.id AND b.date_time BETWEEN a.date_time AND a.expires
        GROUP BY a.id, a.category)
      SELECT category, avg(price) AS average FROM sold GROUP BY category
    to: q4

  q5:   # Every 2 s, the auctions with the most bids in the last 10 s.
    sql: |
      WITH counted AS (
        SELECT window_start, window_end, auction, count(*) AS bids
        FROM hop(bid, date_time, interval '2 s', interval '10 s') b
        GROUP BY window_start, window_end, auction),
      most AS (SELECT window_start, window_end, max(bids) AS bids FROM counted GROUP BY window_start, window_end)
      SELECT c.window_end, c.auction, c.bids
      FROM counted c JOIN most m ON m.window_start = c.window_start AND m.window_end = c.window_end AND m.bids = c.bids
    grace: 4s
    to: q5

  q6:   # The average of each seller's last 10 winning bids.
    sql: |
      WITH offers AS (
        SELECT a.id, a.seller, b.price, b.date_time,
          row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.date_time) AS place
        FROM auction a JOIN bid b ON b.auction = a.id AND b.date_time BETWEEN a.date_time AND a.expires),
      wins AS (
        SELECT seller, price, row_number() OVER (PARTITION BY seller ORDER BY date_time DESC, id DESC) AS recency
        FROM offers WHERE place = 1)
      SELECT seller, avg(price) AS average FROM wins WHERE recency <= 10 GROUP BY seller
    to: q6

  q7:   # The highest bids of each 10 s.
    sql: |
      WITH highest AS (
        SELECT window_start, window_end, max(price) AS price
        FROM tumble(bid, date_time, interval '10 s') b GROUP BY window_start, window_end)
      SELECT b.auction, b.bidder, b.price, b.date_time, b.extra
      FROM tumble(bid, date_time, interval '10 s') b
      JOIN highest h ON h.window_start = b.window_start AND h.window_end = b.window_end AND h.price = b.price
    grace: 4s
    to: q7

  q8:   # The persons who register and open an auction in the same 10 s.
    sql: |
      WITH newcomers AS (
        SELECT window_start, window_end, id, name
        FROM tumble(person, date_time, interval '10 s') p GROUP BY window_start, window_end, id, name),
      sellers AS (
        SELECT window_start, window_end, seller
        FROM tumble(auction, date_time, interval '10 s') a GROUP BY window_start, window_end, seller)
      SELECT n.window_start, n.id, n.name
      FROM newcomers n JOIN sellers s ON s.window_start = n.window_start AND s.window_end = n.window_end AND s.seller = n.id
    grace: 4s
    to: q8

  q9:   # Each auction with its winning bid.
    sql: |
      WITH offers AS (
        SELECT a.*, b.bidder, b.price, b.date_time AS bid_time, b.extra AS bid_extra,
          row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.date_time, b.extra) AS place
        FROM auction a JOIN bid b ON b.auction = a.id AND b.date_time BETWEEN a.date_time AND a.expires)
      SELECT id, item, description, initial_bid, reserve, date_time, expires, seller, category, extra,
        bidder, price, bid_time, bid_extra
      FROM offers WHERE place = 1
    to: q9

  q10:  # Each bid, with the columns by which a sink can partition its files.
    sql: |
      SELECT to_char(date_time, 'YYYY-MM-DD') AS bid_day, to_char(date_time, 'HH24:MI') AS bid_minute,
        auction, bidder, price, date_time, extra
      FROM bid
    to: q10

  q11:  # The number of bids in each session of a bidder.
    sql: |
      SELECT window_start, window_end, bidder, count(*) AS bids
      FROM session(bid, date_time, interval '10 s', bidder) b GROUP BY window_start, window_end, bidder
    grace: 4s
    to: q11

  q12:  # The number of a bidder's bids that arrive in each 10 s.
    sql: |
      SELECT window_start, window_end, bidder, count(*) AS bids
      FROM tumble(bid, _timestamp, interval '10 s') b GROUP BY window_start, window_end, bidder
    grace: 4s
    to: q12

  q13:  # Each bid with a row of the side table, as of the bid's time.
    sql: |
      SELECT b.auction, b.bidder, b.price, b.date_time, s.label
      FROM bid b JOIN LATERAL (
        SELECT s.label FROM side s WHERE s.id = b.auction % 10000 AND s.date_time <= b.date_time
        ORDER BY s.date_time DESC LIMIT 1) s ON true
    time: date_time
    grace: 4s
    to: q13

  q14:  # Large bids in euros, with the part of the day and the count of a letter.
    sql: |
      SELECT auction, bidder, euro_cents, date_time, extra,
        CASE WHEN bid_hour IN (7, 19) THEN 'twilight' WHEN bid_hour BETWEEN 8 AND 18 THEN 'day' ELSE 'night' END AS day_part,
        length(extra) - length(replace(extra, 'c', '')) AS letters_c
      FROM (SELECT *, price * 0.908 AS euro_cents, extract(hour FROM date_time) AS bid_hour FROM bid) b
      WHERE euro_cents > 1000000 AND euro_cents < 50000000
    to: q14

  q15:  # The bids, bidders and auctions of each day, in three ranges of prices.
    sql: |
      SELECT to_char(date_time, 'YYYY-MM-DD') AS bid_day,
        count(*) AS bids,
        count(*) FILTER (WHERE price < 10000) AS low_bids,
        count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
        count(*) FILTER (WHERE price >= 1000000) AS high_bids,
        count(DISTINCT bidder) AS bidders,
        count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
        count(DISTINCT bidder) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bidders,
        count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
        count(DISTINCT auction) AS auctions,
        count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
        count(DISTINCT auction) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_auctions,
        count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
      FROM bid GROUP BY to_char(date_time, 'YYYY-MM-DD')
    to: q15

  q16:  # The same for each channel.
    sql: |
      SELECT channel, to_char(date_time, 'YYYY-MM-DD') AS bid_day, max(to_char(date_time, 'HH24:MI')) AS last_minute,
        count(*) AS bids,
        count(*) FILTER (WHERE price < 10000) AS low_bids,
        count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
        count(*) FILTER (WHERE price >= 1000000) AS high_bids,
        count(DISTINCT bidder) AS bidders,
        count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
        count(DISTINCT bidder) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bidders,
        count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
        count(DISTINCT auction) AS auctions,
        count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
        count(DISTINCT auction) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_auctions,
        count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
      FROM bid GROUP BY channel, to_char(date_time, 'YYYY-MM-DD')
    to: q16

  q17:  # The bids and prices of each auction and day.
    sql: |
      SELECT auction, to_char(date_time, 'YYYY-MM-DD') AS bid_day,
        count(*) AS bids,
        count(*) FILTER (WHERE price < 10000) AS low_bids,
        count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
        count(*) FILTER (WHERE price >= 1000000) AS high_bids,
        min(price) AS lowest, max(price) AS highest, avg(price) AS average, sum(price) AS total
      FROM bid GROUP BY auction, to_char(date_time, 'YYYY-MM-DD')
    to: q17

  q18:  # The last bid of each bidder in each auction.
    sql: |
      WITH history AS (
        SELECT *, row_number() OVER (PARTITION BY auction, bidder ORDER BY date_time DESC, extra) AS recency FROM bid)
      SELECT auction, bidder, price, channel, url, date_time, extra FROM history WHERE recency = 1
    to: q18

  q19:  # The 10 highest bids of each auction, with their places.
    sql: |
      WITH offers AS (
        SELECT *, row_number() OVER (PARTITION BY auction ORDER BY price DESC, date_time, extra) AS place FROM bid)
      SELECT * FROM offers WHERE place <= 10
    to: q19

  q20:  # The bids of one category, each with its auction.
    sql: |
      SELECT b.*, a.item, a.description, a.initial_bid, a.reserve, a.date_time AS opened, a.expires, a.seller,
        a.category, a.extra AS auction_extra
      FROM bid b JOIN auction a ON a.id = b.auction WHERE a.category = 10
    to: q20

  q21:  # The id of each bid's channel, from its name or from the URL.
    sql: |
      WITH tagged AS (
        SELECT auction, bidder, price, channel,
          CASE lower(channel) WHEN 'search' THEN '0' WHEN 'social' THEN '1' WHEN 'mail' THEN '2' WHEN 'app' THEN '3'
            ELSE substring(url FROM '[?&]channel_id=([^&]*)') END AS channel_id
        FROM bid)
      SELECT * FROM tagged WHERE channel_id IS NOT NULL
    to: q21

  q22:  # The three directories in each bid's URL.
    sql: |
      SELECT auction, bidder, price, channel,
        split_part(url, '/', 4) AS outer_dir, split_part(url, '/', 5) AS middle_dir, split_part(url, '/', 6) AS inner_dir
      FROM bid
    to: q22
