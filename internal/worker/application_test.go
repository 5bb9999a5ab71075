package worker

// testApp is an Application whose handlers a test registers by name.
type testApp struct {
	methods  map[string]Method
	writes   map[string]func(*Tx, []byte) ([]byte, error)
	reads    map[string]func(*View, []byte) ([]byte, error)
	streams  map[string]func(*ServerStream) error
	onAlarm  func(*Tx, string, []byte) error
	onFreeze func(string, Fence) ([]byte, error)
	onResume func(string, uint64, []byte, bool)
	onEnd    func(string, EndReason)
}

func newTestApp() *testApp {
	return &testApp{
		methods: map[string]Method{}, writes: map[string]func(*Tx, []byte) ([]byte, error){},
		reads: map[string]func(*View, []byte) ([]byte, error){}, streams: map[string]func(*ServerStream) error{},
	}
}

func (a *testApp) Handle(name string, h func(*Tx, []byte) ([]byte, error)) {
	a.methods[name], a.writes[name] = Method{Kind: MethodWrite}, h
}

func (a *testApp) HandleRead(name string, h func(*View, []byte) ([]byte, error)) {
	a.methods[name], a.reads[name] = Method{Kind: MethodRead}, h
}

func (a *testApp) HandleQuickRead(name string, h func(*View, []byte) ([]byte, error)) {
	a.methods[name], a.reads[name] = Method{Kind: MethodRead, Quick: true}, h
}

func (a *testApp) HandleStream(name string, h func(*ServerStream) error) {
	a.methods[name], a.streams[name] = Method{Kind: MethodStream}, h
}

func (a *testApp) HandleResumable(name string, h func(*ServerStream) error) {
	a.methods[name], a.streams[name] = Method{Kind: MethodStream, Resumable: true}, h
}

func (a *testApp) OnAlarm(h func(*Tx, string, []byte) error)      { a.onAlarm = h }
func (a *testApp) OnFreeze(h func(string, Fence) ([]byte, error)) { a.onFreeze = h }
func (a *testApp) OnResume(h func(string, uint64, []byte, bool))  { a.onResume = h }
func (a *testApp) OnEnd(h func(string, EndReason))                { a.onEnd = h }

func (a *testApp) Method(name string) Method { return a.methods[name] }

func (a *testApp) Hooks() Hooks {
	return Hooks{Alarm: a.onAlarm != nil, Freeze: a.onFreeze != nil, Resume: a.onResume != nil, End: a.onEnd != nil}
}

func (a *testApp) Invoke(tx *Tx, c Call) ([]byte, error) {
	switch {
	case c.Origin == FromAlarm:
		return nil, a.onAlarm(tx, c.Method, c.Payload)
	case a.methods[c.Method].Kind == MethodRead:
		return a.Query(tx.View(), c.Method, c.Payload)
	}
	return a.writes[c.Method](tx, c.Payload)
}

func (a *testApp) Query(v *View, name string, p []byte) ([]byte, error) { return a.reads[name](v, p) }
func (a *testApp) ServeStream(st *ServerStream, name string) error      { return a.streams[name](st) }
func (a *testApp) Freeze(id string, f Fence) ([]byte, error)            { return a.onFreeze(id, f) }
func (a *testApp) Resume(id string, e uint64, live []byte, ok bool)     { a.onResume(id, e, live, ok) }
func (a *testApp) End(id string, why EndReason)                         { a.onEnd(id, why) }
