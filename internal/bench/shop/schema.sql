DROP TABLE IF EXISTS events, order_items, orders, carts, products, categories, users;

CREATE TABLE users (
    id         bigserial PRIMARY KEY,
    email      text NOT NULL UNIQUE,
    address    text NOT NULL DEFAULT '',
    updated_at timestamptz NOT NULL DEFAULT now()
);
CREATE TABLE categories (
    id   bigserial PRIMARY KEY,
    name text NOT NULL
);
CREATE TABLE products (
    id          bigserial PRIMARY KEY,
    category_id bigint NOT NULL REFERENCES categories,
    name        text NOT NULL,
    cents       bigint NOT NULL CHECK (cents > 0),
    stock       bigint NOT NULL CHECK (stock >= 0)
);
CREATE INDEX ON products (category_id, cents);
CREATE INDEX ON products (lower(name) text_pattern_ops);
CREATE TABLE carts (
    user_id    bigint NOT NULL REFERENCES users ON DELETE CASCADE,
    product_id bigint NOT NULL REFERENCES products ON DELETE CASCADE,
    quantity   bigint NOT NULL CHECK (quantity > 0),
    PRIMARY KEY (user_id, product_id)
);
CREATE TABLE orders (
    id         bigserial PRIMARY KEY,
    user_id    bigint NOT NULL REFERENCES users,
    cents      bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON orders (user_id, id);
CREATE TABLE order_items (
    order_id   bigint NOT NULL REFERENCES orders ON DELETE CASCADE,
    product_id bigint NOT NULL REFERENCES products,
    quantity   bigint NOT NULL,
    PRIMARY KEY (order_id, product_id)
);
CREATE TABLE events (
    id         bigserial PRIMARY KEY,
    user_id    bigint REFERENCES users ON DELETE SET NULL,
    product_id bigint REFERENCES products ON DELETE SET NULL,
    kind       text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON events (user_id, id);

INSERT INTO users (email) SELECT 'user' || n || '@example.com' FROM generate_series(1, {users}) n;
INSERT INTO categories (name) SELECT 'Category ' || n FROM generate_series(1, {categories}) n;
INSERT INTO products (category_id, name, cents, stock)
    SELECT 1 + n % {categories}, 'Product ' || n, 100 + n * 37 % 9900, 1000000000 FROM generate_series(1, {products}) n;
ANALYZE users, categories, products;
