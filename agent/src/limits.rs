//! The agent's limits and timeouts, and what happens when each one is reached.

use std::time::Duration;

/// Maximum number of tasks on one instance, including stopped tasks that are not acknowledged yet. A manifest with more
/// tasks is rejected.
pub const TASKS_PER_INSTANCE: usize = 10_000;
/// Maximum number of containers in one task. A task with more fails to start. ECS itself allows 10.
pub const CONTAINERS_PER_TASK: usize = 50;
/// Maximum encoded size of a message from a controller, enough for [`TASKS_PER_INSTANCE`] tasks with small task
/// definitions. A larger message ends the session with an error.
pub const MESSAGE_BYTES: usize = 64 << 20;
/// Maximum number of task reports in one message. The remaining reports go into the next message.
pub const REPORTS_PER_MESSAGE: usize = 500;
/// Maximum number of unacknowledged report messages. Further reports wait.
pub const REPORT_MESSAGES_IN_FLIGHT: usize = 8;
/// Capacity of the mailbox of an instance's task engine. Senders wait when it is full.
pub const MAILBOX: usize = 256;
/// Maximum number of controller addresses that the agent learns from a controller. Further addresses are ignored.
pub const LEARNED_CONTROLLERS: usize = 32;
/// Capacity of the queue of outgoing messages to a controller. The session waits when it is full.
pub const OUTBOUND: usize = 16;
/// Maximum number of concurrent container stops. Each holds a connection to the runtime for up to the container's stop
/// timeout. Further stops wait, but launches are not affected.
pub const STOP_CONCURRENCY: usize = 512;
// Manual section: CloudWatch Logs.
/// Maximum number of log streams that operators can read concurrently from one instance. Further streams are rejected.
pub const LOG_STREAMS: usize = 128;
// Manual section: Exec.
/// Maximum number of concurrent exec, copy and port-forwarding streams on one instance. Further streams are rejected.
pub const EXEC_STREAMS: usize = 64;
/// Number of exec stream ids that are remembered so that no stream is opened twice. The oldest id is evicted first.
/// Repeated requests for a stream arrive within a minute.
pub const RECENT_EXEC_STREAM_IDS: usize = 4_096;
/// Number of chunks that an exec stream buffers for its peer. The container's output blocks when the buffer is full.
pub const EXEC_STREAM_CHUNKS: usize = 16;
/// Maximum number of bytes in one read from a forwarded connection.
pub const EXEC_STREAM_CHUNK_BYTES: usize = 32 << 10;
/// How long to wait for the peer to read the final message of an exec stream and close it.
pub const EXEC_STREAM_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for connecting to a port of a container.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
// Manual section: Exec.
/// Timeout for copying files into a container.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// How long an exec command has to exit after its client disconnects, before it is killed.
pub const HANG_UP_GRACE: Duration = Duration::from_secs(2);
/// Number of attempts to start a container whose host port is in use, before the start fails.
pub const PORT_ATTEMPTS: u32 = 10;
/// Maximum size of one log chunk. A longer line is split into several chunks.
pub const LOG_CHUNK_BYTES: usize = 64 << 10;
/// Maximum length of a container's `reason` in a report. A longer text is truncated.
pub const REASON_BYTES: usize = 1_024;
/// Number of a container's last log lines that are included in the report of its failure.
pub const LAST_LOG_LINES: u32 = 10;
/// Maximum length of each of the [`LAST_LOG_LINES`] in a failure report. A longer line is truncated.
pub const LAST_LOG_LINE_BYTES: usize = 256;
/// How long a failure report waits for the container's last log lines.
pub const LAST_LOG_LINES_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of images for which the result of the last pull is remembered. Successes and failures each have
/// this limit. Other images are pulled as if for the first time.
pub const CACHED_PULL_RESULTS: usize = 256;

/// Maximum number of layers per image whose pull progress is tracked. Further layers are still pulled. Docker itself
/// allows 127.
pub const LAYERS_PER_IMAGE: usize = 512;
/// Maximum number of images that an agent prefetches at a controller's request. Further images are pulled when their
/// tasks start.
pub const PREFETCHED_IMAGES: usize = 64;
/// Interval between samples of the containers' resource usage.
pub const USAGE_PERIOD: Duration = Duration::from_secs(5);
/// Interval between measurements of how much ephemeral storage tasks have used. The agent spends at most a tenth of its
/// time measuring.
pub const STORAGE_USAGE_PERIOD: Duration = Duration::from_secs(60);
// Manual section: Hosts.
/// How long resource usage samples are retained.
pub const USAGE_RETENTION: Duration = Duration::from_secs(60 * 60);
/// Maximum number of containers whose usage samples are retained. An hour of samples takes 41 KB per container.
pub const USAGE_CONTAINERS: usize = 512;
/// Maximum number of concurrent resource usage queries to the runtime.
pub const USAGE_CONCURRENCY: usize = 4;
// Manual section: CloudWatch Logs.
/// Maximum size of a log event. A longer line is split into several events. Source: Docker's awslogs driver, 256 KiB
/// minus the overhead that is counted per event.
pub const LOG_EVENT_BYTES: usize = (256 << 10) - 26;
/// Default number of MiB of log that the runtime retains for a container in blocking mode. The container is paused when
/// a quarter of this amount is unread.
pub const LOG_SPOOL_MIB: u64 = 1_024;
// Manual section: CloudWatch Logs.
/// Default size of a container's buffer of unsent log events, which its definition can override. The oldest events are
/// dropped when it is full. Source: ECS, `max-buffer-size`.
pub const LOG_BUFFER_BYTES: usize = 10 << 20;
// Manual section: CloudWatch Logs.
/// Total size of the log buffers of all containers. At this limit, a container that writes more loses its own oldest
/// events.
pub const LOG_BUFFERS_BYTES: usize = 64 << 20;
/// Size of a container's in-memory buffer of log events for the OpenTelemetry collector. Further events wait in the
/// runtime's log files for as long as possible, and then the oldest are dropped.
pub const COLLECTOR_BUFFER_BYTES: usize = 4 << 20;
/// Total size of all containers' buffers for the OpenTelemetry collector.
pub const COLLECTOR_BUFFERS_BYTES: usize = 32 << 20;
/// Timeout for exporting a batch to the log collector, after which the batch is sent again. Source: OpenTelemetry
/// specification, `OTEL_EXPORTER_OTLP_TIMEOUT`.
pub const COLLECTOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest retry delay that the log collector can request.
pub const COLLECTOR_MAX_RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// How long the removal of a container is delayed while the log collector has not accepted its log. The next cleanup
/// pass then drops the unsent events, and the pass after that removes the container. Passes are at most a minute apart.
pub const COLLECTOR_GRACE: Duration = Duration::from_secs(10);
// Manual section: CloudWatch Logs.
/// Maximum number of bytes per second that are sent of a project's container without a log driver. A burst waits in
/// Docker's files, and the oldest lines are dropped when those are nearly full.
pub const KEPT_LOG_RATE_BYTES: usize = 1 << 20;
/// Size of the buffer of such a container. Further lines wait in Docker's files.
pub const KEPT_LOG_BUFFER_BYTES: usize = 2 << 20;
/// Size of a container's log buffer that is available even if other containers have used up [`LOG_BUFFERS_BYTES`].
pub const LOG_BUFFER_RESERVE_BYTES: usize = 256 << 10;
/// Maximum size of a batch of log events. The remaining events go into the next batch.
pub const LOG_BATCH_BYTES: usize = 512 << 10;
/// How long a log batch that is not full waits for more events.
pub const LOG_BATCH_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of log batches in flight. Further batches wait.
pub const LOG_SENDERS: usize = 8;
/// How long to wait for the end of a partial log line, or for the next line of a multi-line event.
pub const LOG_LINE_TIMEOUT: Duration = Duration::from_secs(2);

// Manual section: Hosts.
/// How long a container's start waits for a controller to return its secrets.
pub const SECRETS_TIMEOUT: Duration = Duration::from_secs(2 * 60);
// Manual section: Hosts.
/// How long a runtime may take to create a container (the ECS agent's default).
pub const CREATE_TIMEOUT: Duration = Duration::from_secs(4 * 60);
// Manual section: Hosts.
/// How long a runtime may take to start a container (the ECS agent's default).
pub const START_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// How long after its start a container's crash makes the agent look for changes in its volumes. The look delays the report.
pub const EARLY_CRASH: Duration = Duration::from_secs(120);

/// How long the agent looks for changes in a volume after an early crash; a larger volume counts as changed.
pub const VOLUME_CHANGES_TIMEOUT: Duration = Duration::from_secs(10);
// Manual section: Hosts.
/// Timeout for a whole image pull (the ECS agent's default).
pub const PULL_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);
// Manual section: Hosts.
/// How long a registry may take to say whether it has an image, before a release. After that, it counts as unreachable.
pub const IMAGE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
// Manual section: Hosts.
/// How long an image pull may take to begin (the ECS agent's default).
pub const PULL_BEGIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
// Manual section: Hosts.
/// How long an image pull may go without progress (the ECS agent's default).
pub const PULL_INACTIVITY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a task waits for a controller to resolve an image of the built-in registry, before the task fails.
pub const IMAGE_RESOLVE_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// The timeout that replaces [`IMAGE_RESOLVE_TIMEOUT`] if the host already has the image. When it expires, the cached
/// image is used without authorisation. It is long enough to outlast a frozen controller and a leader election.
pub const CACHED_IMAGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an image download keeps retrying the controllers in turn without receiving data, before the pull fails.
pub const IMAGE_RETRY_PERIOD: Duration = Duration::from_secs(60);
/// How long an image download may receive no data and no heartbeat before it moves to another controller. Equals three
/// heartbeat intervals.
pub const IMAGE_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a response from the built-in registry: ECR's 4 MiB limit for a manifest, plus a margin.
pub const IMAGE_MESSAGE_BYTES: usize = 5 << 20;
/// Timeout for unpacking a downloaded layer. Some container runtimes report no progress while they unpack.
pub const PULL_UNPACK_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time that the runtime gets to stop a container, in addition to the stop timeout, before the stop is retried.
pub const STOP_GRACE: Duration = Duration::from_secs(60);
/// Timeout for a query to the container runtime, or for a run of an external command.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the runtime may fail its health check before the host is marked impaired. Longer than a restart of Docker.
pub const RUNTIME_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the runtime's health check includes `docker info`. That call detects more deadlocks than listing
/// containers does, but makes Docker run external commands.
pub const RUNTIME_DESCRIBE_PERIOD: Duration = Duration::from_secs(15);
/// How long a call to the runtime may be overdue before the agent starts a test container to check the runtime.
pub const RUNTIME_STALL: Duration = Duration::from_secs(20);
/// How long the proxy may be unresponsive or absent before the host is marked impaired. Longer than a restart of the
/// proxy.
pub const PROXY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of Service Connect connections that are relayed while the host has no working proxy. Further
/// connections wait.
pub const RELAYED_CONNECTIONS: usize = 8_192;
/// Timeout for a controller's response to the hello message that opens a session.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long reports wait for an acknowledgement before they are sent again.
pub const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between reconciliations of the task network with the kernel's state. Anything that other software removed
/// is restored within this time.
pub const NETWORK_PERIOD: Duration = Duration::from_secs(3);
/// The time between the probes of two peers, so that their replies fit the socket's buffer.
pub const PROBE_SPACING: Duration = Duration::from_millis(250);
/// How long a round of probes waits for the last replies, in units of [`PROBE_SPACING`]. The next round starts then.
pub const PROBE_WAIT_STEPS: usize = 8;
/// A neighbour is reported as silent while its last reply is this old, in units of [`PROBE_SPACING`]. The report ends,
/// because a firewall that has begun to drop probes must not count against the host for ever.
pub const PROBE_SILENT_STEPS: std::ops::Range<u32> = 12..48;
/// Maximum number of ICMP packets that are read at once. Further packets wait in the socket, or are dropped.
pub const PROBE_PACKETS: usize = 1_024;
/// The number of consecutive rounds in which a check of another host must fail before it is reported.
pub const PROBE_FAILED_ROUNDS: u32 = 3;
/// The number of targets that are remembered as having passed a check. Beyond it, those no longer checked are forgotten.
pub const PROBE_REMEMBERED: usize = 256;
/// The interval and the timeout of checks of public ports. It allows for a repeated SYN.
pub const PUBLIC_PORT_PERIOD: Duration = Duration::from_millis(2_500);
/// The interval between test writes to each disk.
pub const WRITE_TEST_PERIOD: Duration = Duration::from_secs(3);
/// A disk hangs if a test write takes this many periods. A busy disk takes less.
pub const WRITE_TEST_HUNG_PERIODS: u32 = 4;
/// How long the session waits for a write to the disk, which is less than the controller waits for a heartbeat.
pub const SESSION_WRITE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Interval between sweeps that remove the cgroups of tasks that have ended.
pub const TASK_LIMITS_PERIOD: Duration = Duration::from_secs(5);
/// How long a task waits for an IP address. Controllers send the host's address block at the start of a session.
pub const ADDRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for starting or stopping an injected fault, after which the request is rejected. Source: ECS agent,
/// `requestTimeoutSeconds`.
pub const FAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks that each fault in the host's network still belongs to an existing task. The checks run only
/// while there are such faults.
pub const FAULT_PERIOD: Duration = Duration::from_secs(1);
/// Delay before retrying a failed check for injected faults whose task has ended. It is longer than the normal
/// interval, because every check fails on a host without `nft` or `tc`.
pub const FAULT_RETRY: Duration = Duration::from_secs(10);
// Manual section: ECS.
/// Maximum number of addresses and CIDR blocks in each list of a fault. A fault with more is rejected, because each
/// entry becomes a rule that every packet is matched against.
pub const FAULT_SOURCES: usize = 1_000;
// Manual section: ECS.
/// Maximum packet delay and jitter of a latency fault. Larger values are rejected. Connections time out long before
/// this limit.
pub const FAULT_DELAY_MS: u64 = 60 * 60 * 1_000;
/// Maximum number of delayed packets on one interface. Further packets are dropped. Source: ECS agent, a hundred queues
/// of 1,000 each.
pub const FAULT_QUEUE: u32 = 100_000;
/// How long a released IP address stays unused before another task gets it.
pub const ADDRESS_REUSE_DELAY: Duration = Duration::from_secs(10);
/// Interval between comparisons of the agent's container state with the runtime's, in case an event was missed.
pub const RESYNC_PERIOD: Duration = Duration::from_secs(60);

/// Timeout for looking up the controller's IP addresses, which must not be assigned to tasks. If the lookup times out,
/// the session starts without these addresses.
pub const SERVER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the start of a container waits for the runtime sensor to load. It then starts unwatched, and is added later.
pub const SENSOR_LOAD_WAIT: Duration = Duration::from_secs(10);
/// Timeout for loading the runtime sensor, after which it counts as failed.
pub const SENSOR_LOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Delay before a runtime sensor that has failed is loaded again.
pub const SENSOR_RETRY: Duration = Duration::from_secs(5 * 60);
/// Interval between comparisons of the watched containers with the runtime's.
pub const WATCHLIST_PERIOD: Duration = Duration::from_secs(10);
/// How long a container stays watched after it has exited, and how long its first event may take.
pub const WATCH_GRACE: Duration = Duration::from_secs(60);
/// Maximum number of sandboxed tasks in the sensor's status. Further ones are not named.
pub const REPORTED_SANDBOXES: usize = 100;
/// Maximum number of events that wait for one container's detector. Further ones count as lost.
pub const QUEUED_SENSOR_EVENTS: usize = 512;
/// Timeout for learning the process of an exec session. The next unexplained process is then taken for it.
pub const EXEC_PID_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of exec sessions that are remembered for findings, in each container. The oldest is forgotten.
pub const MONITORED_SESSIONS: usize = 1_024;
/// The same for each other way of entering a container.
pub const MONITORED_ENTRIES: usize = 32;
/// Maximum number of a container's files whose hash is cached.
pub const HASHED_FILES: usize = 256;
/// Maximum number of bytes that are hashed in a minute for one container. Further files are reported without a hash.
pub const HASHED_BYTES_PER_MINUTE: u64 = 1 << 30;
/// Timeout for hashing a file. It is then reported without a hash.
pub const HASH_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of programs that are reported for one container and finding type. Further ones are counted together.
pub const DETECTED_PROGRAMS: usize = 8;
/// Maximum number of detections that wait for a controller. Further ones count as lost.
pub const WAITING_DETECTIONS: usize = 1_024;
/// Maximum number of detections in one batch, and so in one Raft entry.
pub const DETECTIONS_PER_BATCH: usize = 32;
/// Minimum interval between batches of detections.
pub const NEW_DETECTIONS_PERIOD: Duration = Duration::from_secs(1);
/// Minimum interval between batches that only repeat earlier detections, and between attempts to send a batch.
pub const REPEATED_DETECTIONS_PERIOD: Duration = Duration::from_secs(10);
/// How long lost events are reported as a gap in coverage.
pub const LOST_EVENTS_RETENTION: Duration = Duration::from_secs(15 * 60);

/// How often a table of the kernel is read before its constant changes count as a failure.
pub(crate) const NETLINK_DUMP_ATTEMPTS: u32 = 20;
/// The pause before an interrupted read of such a table is repeated.
pub(crate) const NETLINK_DUMP_PAUSE: Duration = Duration::from_millis(10);
