"""Replicated logs: one signed hash chain per author, and the total order of their entries.

Every result depends only on the set of entries, never on their arrival order or their senders. This
package treats payloads as opaque.
"""
