package pgconfig

import "strings"

// names returns the set of the words in a text.
func names(text string) map[string]bool {
	set := map[string]bool{}
	for name := range strings.FieldsSeq(text) {
		set[name] = true
	}
	return set
}

// open are the parameters of PostgreSQL 13 to 19 that every order may set. They tune resources, plans,
// vacuum and formats. None of them names a program, a library, a file or a schema, changes who may
// log in or read, writes statements to the log, or gives up the durability of commits.
var open = names(`
max_connections superuser_reserved_connections reserved_connections
tcp_keepalives_count tcp_keepalives_idle tcp_keepalives_interval tcp_user_timeout client_connection_check_interval

shared_buffers huge_pages huge_page_size temp_buffers work_mem hash_mem_multiplier maintenance_work_mem autovacuum_work_mem
logical_decoding_work_mem min_dynamic_shared_memory vacuum_buffer_usage_limit temp_file_limit max_files_per_process
max_prepared_transactions max_notify_queue_pages commit_timestamp_buffers multixact_member_buffers multixact_offset_buffers
notify_buffers serializable_buffers subtransaction_buffers transaction_buffers
bgwriter_delay bgwriter_flush_after bgwriter_lru_maxpages bgwriter_lru_multiplier backend_flush_after
effective_io_concurrency maintenance_io_concurrency io_combine_limit io_max_combine_limit io_max_concurrency io_method io_workers
io_max_workers io_min_workers
max_worker_processes max_parallel_workers max_parallel_workers_per_gather max_parallel_maintenance_workers parallel_leader_participation

wal_level wal_buffers wal_compression wal_init_zero wal_recycle wal_skip_threshold wal_writer_delay wal_writer_flush_after
commit_delay commit_siblings checkpoint_completion_target checkpoint_flush_after checkpoint_timeout checkpoint_warning
max_wal_size min_wal_size archive_timeout recovery_prefetch wal_decode_buffer_size summarize_wal wal_summary_keep_time
max_wal_senders max_replication_slots wal_keep_size max_slot_wal_keep_size idle_replication_slot_timeout track_commit_timestamp
max_standby_archive_delay max_standby_streaming_delay hot_standby_feedback wal_receiver_timeout wal_sender_timeout
max_logical_replication_workers max_sync_workers_per_subscription max_parallel_apply_workers_per_subscription

enable_async_append enable_bitmapscan enable_distinct_reordering enable_eager_aggregate enable_gathermerge enable_group_by_reordering
enable_hashagg enable_hashjoin enable_incremental_sort enable_indexonlyscan enable_indexscan enable_material enable_memoize
enable_mergejoin enable_nestloop enable_parallel_append enable_parallel_hash enable_partition_pruning enable_partitionwise_aggregate
enable_partitionwise_join enable_presorted_aggregate enable_self_join_elimination enable_seqscan enable_sort enable_tidscan
seq_page_cost random_page_cost cpu_tuple_cost cpu_index_tuple_cost cpu_operator_cost parallel_setup_cost parallel_tuple_cost
min_parallel_index_scan_size min_parallel_table_scan_size effective_cache_size
jit jit_above_cost jit_inline_above_cost jit_optimize_above_cost
geqo geqo_effort geqo_generations geqo_pool_size geqo_seed geqo_selection_bias geqo_threshold
default_statistics_target constraint_exclusion cursor_tuple_fraction from_collapse_limit join_collapse_limit plan_cache_mode
recursive_worktable_factor synchronize_seqscans

log_autovacuum_min_duration log_checkpoints log_connections log_disconnections log_duration log_line_prefix log_lock_waits
log_recovery_conflict_waits log_rotation_age log_rotation_size log_startup_progress_interval log_temp_files log_timezone
track_activities track_activity_query_size track_cost_delay_timing track_counts track_functions track_io_timing track_wal_io_timing
compute_query_id stats_fetch_consistency update_process_title

autovacuum autovacuum_max_workers autovacuum_worker_slots autovacuum_naptime autovacuum_analyze_scale_factor
autovacuum_analyze_threshold autovacuum_freeze_max_age autovacuum_multixact_freeze_max_age autovacuum_vacuum_cost_delay
autovacuum_vacuum_cost_limit autovacuum_vacuum_insert_scale_factor autovacuum_vacuum_insert_threshold
autovacuum_vacuum_max_threshold autovacuum_vacuum_scale_factor autovacuum_vacuum_threshold
vacuum_cost_delay vacuum_cost_limit vacuum_cost_page_dirty vacuum_cost_page_hit vacuum_cost_page_miss vacuum_failsafe_age
vacuum_freeze_min_age vacuum_freeze_table_age vacuum_max_eager_freeze_failure_rate vacuum_multixact_failsafe_age
vacuum_multixact_freeze_min_age vacuum_multixact_freeze_table_age vacuum_truncate

statement_timeout lock_timeout transaction_timeout idle_in_transaction_session_timeout idle_session_timeout deadlock_timeout
max_locks_per_transaction max_pred_locks_per_page max_pred_locks_per_relation max_pred_locks_per_transaction
default_toast_compression gin_pending_list_limit
datestyle intervalstyle timezone extra_float_digits lc_monetary lc_numeric lc_time`)

const (
	byCompanion = "the companion manages it"
	byNode      = "it belongs to one node: set it in that node's configuration"
)

// refusedNames are the names that no order may set, with the reason.
var refusedNames = map[string]map[string]bool{
	byCompanion: names(`
		hot_standby wal_log_hints synchronous_standby_names default_transaction_read_only primary_conninfo primary_slot_name
		synchronized_standby_slots sync_replication_slots wal_retrieve_retry_interval
		wal_receiver_status_interval promote_trigger_file recovery_target recovery_target_action
		recovery_target_inclusive recovery_target_lsn recovery_target_name recovery_target_time recovery_target_timeline recovery_target_xid`),
	byNode: names(`
		port listen_addresses unix_socket_directories unix_socket_group unix_socket_permissions data_directory config_file hba_file
		ident_file external_pid_file ssl ssl_ca_file ssl_cert_file ssl_key_file recovery_min_apply_delay local_preload_libraries`),
	"it is a directive, not a parameter": names(`include include_dir include_if_exists`),
	"it belongs to one session":          names(`role session_authorization seed transaction_isolation transaction_read_only transaction_deferrable`),
}

// refusal returns why no order may set a parameter; "" if orders may.
func refusal(name string) string {
	for why, set := range refusedNames {
		if set[name] {
			return why
		}
	}
	if strings.HasPrefix(name, "helios.") {
		return byCompanion
	}
	return ""
}

// public are the parameters that need the consent of the nodes, but whose values are no secrets.
var public = names(`
archive_mode shared_preload_libraries search_path fsync full_page_writes synchronous_commit row_security password_encryption
ssl_min_protocol_version ssl_max_protocol_version default_transaction_isolation default_text_search_config client_min_messages
logging_collector log_destination log_min_messages log_statement log_min_duration_statement log_min_duration_sample
log_statement_sample_rate log_min_error_statement log_error_verbosity lc_messages`)

// publicPrefixes begin the parameters of PostgreSQL's own modules that have only numbers and switches.
var publicPrefixes = []string{"pg_stat_statements.", "auto_explain."}

// A floor is the lowest value of a parameter with which the companions work.
type floor struct {
	least string             // as the error shows it
	base  float64            // least, in the parameter's own unit
	off   string             // the value that switches the limit off; "" if there is none
	units map[string]float64 // besides the parameter's own (memory_unit_conversion_table and time_unit_conversion_table in guc.c)
}

var (
	milliseconds = map[string]float64{"us": 1e-3, "ms": 1, "s": 1e3, "min": 6e4, "h": 36e5, "d": 864e5}
	kilobytes    = map[string]float64{"B": 1.0 / (1 << 10), "kB": 1, "MB": 1 << 10, "GB": 1 << 20, "TB": 1 << 30}
)

// floors protect the companion's sessions. It needs free connections and some temporary files, and it
// can switch the two timeouts off only after a session has begun. It raises the other two limits to 32
// anyway. Shorter timeouts of replication would disconnect the replicas of a busy machine.
var floors = map[string]floor{
	"max_connections":                {least: "20", base: 20},
	"superuser_reserved_connections": {least: "3", base: 3},
	"max_wal_senders":                {least: "32", base: 32},
	"max_replication_slots":          {least: "32", base: 32},
	"idle_session_timeout":           {least: "10s", base: 10e3, off: "0", units: milliseconds},
	"transaction_timeout":            {least: "1s", base: 1e3, off: "0", units: milliseconds},
	"wal_receiver_timeout":           {least: "10s", base: 10e3, off: "0", units: milliseconds},
	"wal_sender_timeout":             {least: "10s", base: 10e3, off: "0", units: milliseconds},
	"temp_file_limit":                {least: "16MB", base: 16 << 10, off: "-1", units: kilobytes},
}

// Least returns the lowest value of a parameter without a unit with which the companions work; 0 if there is none.
func Least(name string) int { return int(floors[name].base) }
