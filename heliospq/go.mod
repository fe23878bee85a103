module github.com/heliosdb/helios/heliospq

go 1.26.0

require (
	github.com/heliosdb/helios v0.0.0-20261226190404-2d122a916e92
	github.com/jackc/pgx/v5 v5.12.0
	github.com/jmoiron/sqlx v1.4.0
	github.com/lib/pq v1.12.3
)
