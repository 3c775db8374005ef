// Package vendorsdk holds the providers against programs that others wrote.
//
// The providers' own tests talk to servers of ours, which would share a misunderstanding of a vendor's API. Here the vendor's client, or
// the one that most use, sends the same notification as our provider, both to a recorder on this machine, and the two requests are
// compared. Both then read the same answers. Mail that goes out by SMTP is parsed by a library that isn't ours.
//
// The module is one of its own, so that nobody who installs notifyq downloads the clients.
package vendorsdk
