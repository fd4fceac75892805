// Package webhooks declares the senders that README.md lists. Copy the file that you need.
package webhooks
