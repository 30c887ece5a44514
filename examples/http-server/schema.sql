CREATE TABLE orders (id text PRIMARY KEY);
CREATE TABLE receipts (order_id text PRIMARY KEY);
