package users

// directory serves the console.
type directory struct{ *Client }
