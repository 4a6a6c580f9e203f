-- TPC-C's consistency conditions, and one for the stock.
SELECT 'a warehouse''s payments are not those of its districts and its history' FROM warehouse
    WHERE w_ytd <> (SELECT sum(d_ytd) FROM district WHERE d_w_id = w_id)
        OR w_ytd <> (SELECT sum(h_amount) FROM history WHERE h_w_id = w_id);
SELECT DISTINCT 'a district''s payments are not those of its history' FROM (
    SELECT d_w_id, d_id, d_ytd FROM district EXCEPT SELECT h_w_id, h_d_id, sum(h_amount) FROM history GROUP BY 1, 2) wrong;
SELECT DISTINCT 'a district''s orders do not lead up to its next number' FROM (
    SELECT d_w_id, d_id, d_next_o_id - 1, d_next_o_id - 1 FROM district
    EXCEPT SELECT o_w_id, o_d_id, max(o_id), count(*) FROM orders GROUP BY 1, 2) wrong;
SELECT DISTINCT 'new orders are not the last ones' FROM new_order JOIN district ON (d_w_id, d_id) = (no_w_id, no_d_id)
    GROUP BY d_w_id, d_id, d_next_o_id HAVING max(no_o_id) <> d_next_o_id - 1 OR count(*) <> d_next_o_id - min(no_o_id);
SELECT DISTINCT 'new orders are not those without a carrier'
    FROM (SELECT * FROM orders WHERE o_carrier_id IS NULL) waiting
    FULL JOIN new_order ON o_w_id = no_w_id AND o_d_id = no_d_id AND o_id = no_o_id WHERE o_id IS NULL OR no_o_id IS NULL;
SELECT DISTINCT 'an order disagrees with its lines' FROM orders FULL JOIN (
    SELECT ol_w_id, ol_d_id, ol_o_id, count(*) lines, count(ol_delivery_d) delivered FROM order_line GROUP BY 1, 2, 3) counted
    ON o_w_id = ol_w_id AND o_d_id = ol_d_id AND o_id = ol_o_id
    WHERE lines IS DISTINCT FROM o_ol_cnt OR delivered <> CASE WHEN o_carrier_id IS NULL THEN 0 ELSE lines END;
SELECT DISTINCT 'a customer''s balance is not deliveries less payments' FROM (
    SELECT c_w_id, c_d_id, c_id, -c_balance balance, -c_ytd_payment paid FROM customer
    UNION ALL SELECT h_c_w_id, h_c_d_id, h_c_id, -h_amount, h_amount FROM history
    UNION ALL SELECT o_w_id, o_d_id, o_c_id, ol_amount, 0
        FROM orders JOIN order_line ON (o_w_id, o_d_id, o_id) = (ol_w_id, ol_d_id, ol_o_id)
        WHERE ol_delivery_d IS NOT NULL AND ol_amount <> 0) entries
    GROUP BY c_w_id, c_d_id, c_id HAVING sum(balance) <> 0 OR sum(paid) <> 0;
SELECT 'the customers'' deliveries are not the orders delivered' FROM customer
    HAVING sum(c_delivery_cnt) <> (SELECT count(o_carrier_id) FROM orders WHERE o_id > 2100);
SELECT 'the stock taken is not what was ordered' FROM stock
    HAVING sum(s_ytd) <> (SELECT coalesce(sum(ol_quantity), 0) FROM order_line WHERE ol_o_id > 3000);
