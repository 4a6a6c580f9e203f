\set warehouses (:scale + 9) / 10
\set w :client_id % :warehouses + 1
\set kind random(1, 100)
\if :kind <= 45
    BEGIN;
    SELECT enter_order(:w, :warehouses) IS NOT NULL AS entered \gset
    \if :entered
        COMMIT;
    \else
        ROLLBACK;
    \endif
\elif :kind <= 88
    SELECT payment(:w, :warehouses);
\elif :kind <= 92
    SELECT * FROM order_status(:w);
\elif :kind <= 96
    SELECT delivery(:w);
\else
    SELECT stock_level(:w);
\endif
