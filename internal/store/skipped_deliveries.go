package store

// HeadersFailed is the last error of a delivery for which the application's hook gave no headers. The tenant reads it.
const HeadersFailed = "not_sent: the sending application could not prepare the request, and will try again"
