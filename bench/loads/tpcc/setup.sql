-- The tables and transactions of TPC-C, with one warehouse for every ten of pgbench's scale.
SELECT (:scale + 9) / 10 AS warehouses \gset
CREATE FUNCTION uniform(low int, high int) RETURNS int LANGUAGE sql AS 'SELECT low + floor(random() * (high - low + 1))::int';
CREATE FUNCTION nurand(a int, low int, high int) RETURNS int LANGUAGE sql
    AS 'SELECT ((uniform(0, a) | uniform(low, high)) + 123) % (high - low + 1) + low';
CREATE FUNCTION letters(low int, high int) RETURNS text LANGUAGE sql
    AS 'SELECT left(repeat(md5(random()::text), high / 32 + 1), uniform(low, high))';
CREATE FUNCTION last_name(n int) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    syllables text[] := '{BAR,OUGHT,ABLE,PRI,PRES,ESE,ANTI,CALLY,ATION,EING}';
BEGIN
    RETURN syllables[n / 100 + 1] || syllables[n / 10 % 10 + 1] || syllables[n % 10 + 1];
END $$;

CREATE TABLE warehouse (w_id int, w_ytd numeric(12, 2), w_tax numeric(4, 4), w_name varchar(10),
    w_street_1 varchar(20), w_street_2 varchar(20), w_city varchar(20), w_state char(2), w_zip char(9));
CREATE TABLE district (d_w_id int, d_id int, d_next_o_id int, d_ytd numeric(12, 2), d_tax numeric(4, 4), d_name varchar(10),
    d_street_1 varchar(20), d_street_2 varchar(20), d_city varchar(20), d_state char(2), d_zip char(9));
CREATE TABLE customer (c_w_id int, c_d_id int, c_id int, c_first varchar(16), c_middle char(2), c_last varchar(16),
    c_street_1 varchar(20), c_street_2 varchar(20), c_city varchar(20), c_state char(2), c_zip char(9),
    c_phone char(16), c_since timestamp, c_credit char(2), c_credit_lim numeric(12, 2), c_discount numeric(4, 4),
    c_balance numeric(12, 2), c_ytd_payment numeric(12, 2), c_payment_cnt int, c_delivery_cnt int, c_data varchar(500));
CREATE TABLE history (h_c_w_id int, h_c_d_id int, h_c_id int, h_w_id int, h_d_id int, h_date timestamp,
    h_amount numeric(6, 2), h_data varchar(24));
CREATE TABLE orders (o_w_id int, o_d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int,
    o_all_local boolean);
CREATE TABLE new_order (no_w_id int, no_d_id int, no_o_id int);
CREATE TABLE order_line (ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_supply_w_id int,
    ol_delivery_d timestamp, ol_quantity int, ol_amount numeric(6, 2), ol_dist_info char(24));
CREATE TABLE item (i_id int, i_im_id int, i_name varchar(24), i_price numeric(5, 2), i_data varchar(50));
-- The ten districts' texts are one column.
CREATE TABLE stock (s_w_id int, s_i_id int, s_quantity int, s_ytd int, s_order_cnt int, s_remote_cnt int, s_dist char(240),
    s_data varchar(50));

INSERT INTO warehouse SELECT w, 300000, random() * 0.2, letters(6, 10),
    letters(10, 20), letters(10, 20), letters(10, 20), letters(2, 2), '123411111' FROM generate_series(1, :warehouses) w;
INSERT INTO district SELECT w_id, d, 3001, 30000, random() * 0.2, letters(6, 10),
    letters(10, 20), letters(10, 20), letters(10, 20), letters(2, 2), '123411111' FROM warehouse, generate_series(1, 10) d;
INSERT INTO customer SELECT d_w_id, d_id, c, letters(8, 16), 'OE',
    last_name(CASE WHEN c <= 1000 THEN c - 1 ELSE nurand(255, 0, 999) END),
    letters(10, 20), letters(10, 20), letters(10, 20), letters(2, 2), '123411111', letters(16, 16), now(),
    CASE WHEN random() < 0.1 THEN 'BC' ELSE 'GC' END, 50000, random() * 0.5, -10, 10, 1, 0, letters(300, 500)
    FROM district, generate_series(1, 3000) c;
INSERT INTO history SELECT c_w_id, c_d_id, c_id, c_w_id, c_d_id, now(), 10, letters(12, 24) FROM customer;
INSERT INTO orders SELECT d_w_id, d_id, o, o * 1009 % 3000 + 1, now(), CASE WHEN o <= 2100 THEN uniform(1, 10) END,
    uniform(5, 15), true FROM district, generate_series(1, 3000) o ORDER BY 1, 2, 3;
INSERT INTO new_order SELECT o_w_id, o_d_id, o_id FROM orders WHERE o_carrier_id IS NULL;
INSERT INTO order_line SELECT o_w_id, o_d_id, o_id, n, uniform(1, 100000), o_w_id, CASE WHEN o_id <= 2100 THEN o_entry_d END,
    5, CASE WHEN o_id <= 2100 THEN 0 ELSE uniform(1, 999999) / 100.0 END, letters(24, 24)
    FROM orders, generate_series(1, o_ol_cnt) n;
INSERT INTO item SELECT i, uniform(1, 10000), letters(14, 24), uniform(100, 10000) / 100.0, letters(26, 50)
    FROM generate_series(1, 100000) i;
INSERT INTO stock SELECT w_id, i_id, uniform(10, 100), 0, 0, 0, letters(240, 240), letters(26, 50) FROM warehouse, item;

ALTER TABLE warehouse ADD PRIMARY KEY (w_id);
ALTER TABLE district ADD PRIMARY KEY (d_w_id, d_id);
ALTER TABLE customer ADD PRIMARY KEY (c_w_id, c_d_id, c_id);
ALTER TABLE orders ADD PRIMARY KEY (o_w_id, o_d_id, o_id);
ALTER TABLE new_order ADD PRIMARY KEY (no_w_id, no_d_id, no_o_id);
ALTER TABLE order_line ADD PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number);
ALTER TABLE item ADD PRIMARY KEY (i_id);
ALTER TABLE stock ADD PRIMARY KEY (s_w_id, s_i_id);
CREATE INDEX ON customer (c_w_id, c_d_id, c_last, c_first);
CREATE INDEX ON orders (o_w_id, o_d_id, o_c_id, o_id);
VACUUM ANALYZE warehouse, district, customer, history, orders, new_order, order_line, item, stock;

-- Warehouse w, or in so many cases of a hundred another.
CREATE FUNCTION pick_warehouse(w int, warehouses int, percent int) RETURNS int LANGUAGE sql
    AS 'SELECT CASE WHEN uniform(1, 100) > percent THEN w ELSE (w + uniform(1, warehouses - 1) - 1) % warehouses + 1 END';

CREATE FUNCTION pick_customer(w int, d int) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    wanted text;
    ids int[];
BEGIN
    IF random() < 0.4 THEN
        RETURN nurand(1023, 1, 3000);
    END IF;
    wanted := last_name(nurand(255, 0, 999));
    ids := ARRAY(SELECT c_id FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = wanted ORDER BY c_first);
    RETURN ids[(cardinality(ids) + 1) / 2];
END $$;

-- The order's total. One in a hundred ends with an unknown item, returns null, and has to be rolled back.
CREATE FUNCTION enter_order(w int, warehouses int) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
    d int := uniform(1, 10);
    c int := nurand(1023, 1, 3000);
    lines int := uniform(5, 15);
    total numeric := 0;
    items int[]; suppliers int[]; o int; quantity int; tax numeric; discount numeric; price numeric; info text;
BEGIN
    -- Stock is locked in one order, so there are no deadlocks.
    SELECT array_agg(i ORDER BY i, s), array_agg(s ORDER BY i, s) INTO items, suppliers
        FROM (SELECT nurand(8191, 1, 100000) i, pick_warehouse(w, warehouses, 1) s FROM generate_series(1, lines)) chosen;
    IF random() < 0.01 THEN
        items[lines] := 0;
    END IF;
    SELECT w_tax, c_discount INTO STRICT tax, discount FROM warehouse, customer
        WHERE w_id = w AND c_w_id = w AND c_d_id = d AND c_id = c;
    UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = w AND d_id = d
        RETURNING d_next_o_id - 1, tax + d_tax INTO STRICT o, tax;
    INSERT INTO orders VALUES (w, d, o, c, now(), NULL, lines, w = ALL (suppliers));
    INSERT INTO new_order VALUES (w, d, o);
    FOR n IN 1..lines LOOP
        SELECT i_price INTO price FROM item WHERE i_id = items[n];
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
        quantity := uniform(1, 10);
        UPDATE stock SET s_quantity = s_quantity - quantity + CASE WHEN s_quantity < quantity + 10 THEN 91 ELSE 0 END,
            s_ytd = s_ytd + quantity, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + (s_w_id <> w)::int
            WHERE s_w_id = suppliers[n] AND s_i_id = items[n] RETURNING substr(s_dist, d * 24 - 23, 24) INTO STRICT info;
        INSERT INTO order_line VALUES (w, d, o, n, items[n], suppliers[n], NULL, quantity, quantity * price, info);
        total := total + quantity * price;
    END LOOP;
    RETURN total * (1 - discount) * (1 + tax);
END $$;

CREATE FUNCTION payment(w int, warehouses int) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
    d int := uniform(1, 10);
    cw int := pick_warehouse(w, warehouses, 15);
    cd int := CASE WHEN cw = w THEN d ELSE uniform(1, 10) END;
    c int := pick_customer(cw, cd);
    amount numeric(6, 2) := uniform(100, 500000) / 100.0;
    place text; balance numeric;
BEGIN
    UPDATE warehouse SET w_ytd = w_ytd + amount WHERE w_id = w RETURNING w_name INTO STRICT place;
    UPDATE district SET d_ytd = d_ytd + amount WHERE d_w_id = w AND d_id = d
        RETURNING place || '    ' || d_name INTO STRICT place;
    UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount, c_payment_cnt = c_payment_cnt + 1,
        c_data = CASE c_credit WHEN 'BC' THEN left(concat_ws(' ', c, cd, cw, d, w, amount, c_data), 500) ELSE c_data END
        WHERE c_w_id = cw AND c_d_id = cd AND c_id = c RETURNING c_balance INTO STRICT balance;
    INSERT INTO history VALUES (cw, cd, c, w, d, now(), amount, place);
    RETURN balance;
END $$;

CREATE FUNCTION order_status(w int) RETURNS TABLE (balance numeric, item int, amount numeric, delivered timestamp)
LANGUAGE plpgsql AS $$
DECLARE
    d int := uniform(1, 10);
    c int := pick_customer(w, d);
    o int;
BEGIN
    SELECT c_balance INTO STRICT balance FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
    SELECT o_id INTO STRICT o FROM orders WHERE o_w_id = w AND o_d_id = d AND o_c_id = c ORDER BY o_id DESC LIMIT 1;
    RETURN QUERY SELECT balance, ol_i_id, ol_amount, ol_delivery_d FROM order_line
        WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = o;
END $$;

CREATE FUNCTION delivery(w int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    carrier int := uniform(1, 10);
    o int; c int; total numeric;
BEGIN
    FOR d IN 1..10 LOOP
        SELECT no_o_id INTO o FROM new_order WHERE no_w_id = w AND no_d_id = d ORDER BY no_o_id LIMIT 1 FOR UPDATE;
        CONTINUE WHEN NOT FOUND;
        DELETE FROM new_order WHERE no_w_id = w AND no_d_id = d AND no_o_id = o;
        UPDATE orders SET o_carrier_id = carrier WHERE o_w_id = w AND o_d_id = d AND o_id = o RETURNING o_c_id INTO STRICT c;
        WITH delivered AS (
            UPDATE order_line SET ol_delivery_d = now() WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = o RETURNING ol_amount)
            SELECT sum(ol_amount) INTO total FROM delivered;
        UPDATE customer SET c_balance = c_balance + total, c_delivery_cnt = c_delivery_cnt + 1
            WHERE c_w_id = w AND c_d_id = d AND c_id = c;
    END LOOP;
END $$;

CREATE FUNCTION stock_level(w int) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    d int := uniform(1, 10);
    threshold int := uniform(10, 20);
    o int;
BEGIN
    SELECT d_next_o_id INTO STRICT o FROM district WHERE d_w_id = w AND d_id = d;
    RETURN (SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = w AND s_i_id = ol_i_id
        WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id BETWEEN o - 20 AND o - 1 AND s_quantity < threshold);
END $$;
