-- The rows in which the table `revenue` differs from PostgreSQL's own answer.
WITH answer AS (
    SELECT c.country, count(*) AS orders, sum(o.total) AS revenue
    FROM orders o JOIN customers c ON c.id = o.customer
    WHERE o.status <> 'cancelled' GROUP BY c.country
)
SELECT 'missing' AS difference, * FROM (TABLE answer EXCEPT TABLE revenue) missing
UNION ALL
SELECT 'extra', * FROM (TABLE revenue EXCEPT TABLE answer) extra;
