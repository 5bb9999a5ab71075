package control

// Methods of the nodes' application for a session's list and map. Their payloads are text.
const (
	Append     = "append"      // adds a value to the list, and returns its number
	Trim       = "trim"        // removes the list's items up to a number
	SetItem    = "set-item"    // sets an item of the map: KEY=VALUE
	DeleteItem = "delete-item" // removes an item of the map, and returns whether it was there
	ClearMap   = "clear-map"
	// Look returns the list's length and last number, its last LookItems items in reverse, a "|", and the items of the map.
	// An item is NUMBER=VALUE or KEY=VALUE, and spaces separate all of these.
	Look = "look"
	// ListAfter returns a page of the list's items after a number, as Look does.
	ListAfter = "list-after"
)

// LookItems is the number of the list's items that Look returns at most.
const LookItems = 4
