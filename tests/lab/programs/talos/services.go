package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	timeapi "github.com/siderolabs/talos/pkg/machinery/api/time"
	"github.com/siderolabs/talos/pkg/machinery/version"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Service states, as Talos reports them.
const (
	stateRunning  = "Running"
	stateStopping = "Stopping"
	stateFinished = "Finished"
)

// stubServices implements the Talos machine and time APIs without running any real services. Only the kubelet changes
// state. As in Talos (internal/app/machined/pkg/system/system.go), a restart stops the service, waits until it has
// stopped and starts it again. If the request is canceled during the wait, the service stays stopped.
type stubServices struct {
	machine.UnimplementedMachineServiceServer
	timeapi.UnimplementedTimeServiceServer

	node     nodeConfig
	memberID uint64
	bootTime time.Time

	mu           sync.Mutex
	kubeletState string
	// kubeletStopped is closed when the kubelet has finished stopping.
	kubeletStopped chan struct{}
}

func newStubServices(node nodeConfig) *stubServices {
	// A missing ID parses as 0, which represents a member that never started.
	memberID, _ := strconv.ParseUint(node.MemberID, 16, 64)

	return &stubServices{node: node, memberID: memberID, bootTime: time.Now(), kubeletState: stateRunning}
}

func (s *stubServices) serviceState(id string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case id == "kubelet":
		return s.kubeletState, nil
	case slices.Contains([]string{"apid", "containerd", "cri", "etcd", "machined", "trustd"}, id):
		return stateRunning, nil
	default:
		return "", fmt.Errorf("service %q not defined", id)
	}
}

// stopKubelet blocks until the kubelet has stopped or ctx is done. The kubelet stops in either case.
func (s *stubServices) stopKubelet(ctx context.Context) error {
	s.mu.Lock()
	if s.kubeletState == stateRunning {
		s.kubeletState, s.kubeletStopped = stateStopping, make(chan struct{})
		time.AfterFunc(time.Duration(s.node.KubeletStopMS)*time.Millisecond, func() {
			s.mu.Lock()
			defer s.mu.Unlock()

			s.kubeletState = stateFinished
			close(s.kubeletStopped)
		})
	}
	stopped := s.kubeletStopped
	s.mu.Unlock()

	select {
	case <-stopped:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *stubServices) startKubelet() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.kubeletState == stateFinished {
		s.kubeletState = stateRunning
	}
}

func (s *stubServices) ServiceRestart(ctx context.Context, req *machine.ServiceRestartRequest) (*machine.ServiceRestartResponse, error) {
	if _, err := s.serviceState(req.GetId()); err != nil {
		return nil, err
	}

	if req.GetId() != "kubelet" {
		return nil, fmt.Errorf("service %q doesn't support restart operation via API", req.GetId())
	}

	if err := s.stopKubelet(ctx); err != nil {
		return nil, err
	}

	s.startKubelet()

	result := &machine.ServiceRestart{Resp: fmt.Sprintf("Service %q restarted", req.GetId())}

	return &machine.ServiceRestartResponse{Messages: []*machine.ServiceRestart{result}}, nil
}

func (s *stubServices) ServiceStart(_ context.Context, req *machine.ServiceStartRequest) (*machine.ServiceStartResponse, error) {
	if _, err := s.serviceState(req.GetId()); err != nil {
		return nil, err
	}

	if req.GetId() == "kubelet" {
		s.startKubelet()
	}

	result := &machine.ServiceStart{Resp: fmt.Sprintf("Service %q started", req.GetId())}

	return &machine.ServiceStartResponse{Messages: []*machine.ServiceStart{result}}, nil
}

func (s *stubServices) ServiceList(context.Context, *emptypb.Empty) (*machine.ServiceListResponse, error) {
	list := &machine.ServiceList{}

	for _, id := range []string{"apid", "containerd", "cri", "etcd", "kubelet", "machined", "trustd"} {
		state, err := s.serviceState(id)
		if err != nil {
			return nil, err
		}

		event := &machine.ServiceEvent{Msg: "Service is " + state, State: state, Ts: timestamppb.New(s.bootTime)}
		list.Services = append(list.Services, &machine.ServiceInfo{
			Id:     id,
			State:  state,
			Events: &machine.ServiceEvents{Events: []*machine.ServiceEvent{event}},
			Health: &machine.ServiceHealth{Healthy: state == stateRunning, LastChange: timestamppb.New(s.bootTime)},
		})
	}

	return &machine.ServiceListResponse{Messages: []*machine.ServiceList{list}}, nil
}

func (s *stubServices) Version(context.Context, *emptypb.Empty) (*machine.VersionResponse, error) {
	return &machine.VersionResponse{Messages: []*machine.Version{{Version: version.NewVersion()}}}, nil
}

func (s *stubServices) Containers(context.Context, *machine.ContainersRequest) (*machine.ContainersResponse, error) {
	pod := "kube-system/kube-apiserver-" + s.node.Hostname
	containers := []*machine.ContainerInfo{
		{Namespace: "k8s.io", Id: pod, Uid: "manifest", PodId: pod, Name: pod, Status: "SANDBOX_READY"},
		{Namespace: "k8s.io", Id: pod + ":kube-apiserver:0", PodId: pod, Name: "kube-apiserver", Status: "CONTAINER_RUNNING"},
	}

	return &machine.ContainersResponse{Messages: []*machine.Container{{Containers: containers}}}, nil
}

func (s *stubServices) EtcdStatus(context.Context, *emptypb.Empty) (*machine.EtcdStatusResponse, error) {
	status := &machine.EtcdMemberStatus{
		MemberId: s.memberID, Leader: s.memberID, RaftTerm: 2, RaftIndex: 9, RaftAppliedIndex: 9,
		ProtocolVersion: "3.6.9", DbSize: 1 << 20, DbSizeInUse: 1 << 19,
	}

	return &machine.EtcdStatusResponse{Messages: []*machine.EtcdStatus{{MemberStatus: status}}}, nil
}

func (s *stubServices) EtcdMemberList(context.Context, *machine.EtcdMemberListRequest) (*machine.EtcdMemberListResponse, error) {
	member := &machine.EtcdMember{
		Id: s.memberID, Hostname: s.node.Hostname, PeerUrls: []string{"https://127.0.0.1:2380"},
	}
	list := &machine.EtcdMembers{LegacyMembers: []string{s.node.Hostname}, Members: []*machine.EtcdMember{member}}

	return &machine.EtcdMemberListResponse{Messages: []*machine.EtcdMembers{list}}, nil
}

func (s *stubServices) Memory(context.Context, *emptypb.Empty) (*machine.MemoryResponse, error) {
	memInfo := &machine.MemInfo{Memtotal: 4 << 20, Memfree: 1 << 20, Memavailable: 2 << 20}

	return &machine.MemoryResponse{Messages: []*machine.Memory{{Meminfo: memInfo}}}, nil
}

func (s *stubServices) SystemStat(context.Context, *emptypb.Empty) (*machine.SystemStatResponse, error) {
	stat := &machine.SystemStat{
		BootTime: uint64(s.bootTime.Unix()), ProcessRunning: 1,
		CpuTotal: &machine.CPUStat{User: 10, System: 5, Idle: time.Since(s.bootTime).Seconds()},
	}

	return &machine.SystemStatResponse{Messages: []*machine.SystemStat{stat}}, nil
}

func (s *stubServices) LoadAvg(context.Context, *emptypb.Empty) (*machine.LoadAvgResponse, error) {
	return &machine.LoadAvgResponse{Messages: []*machine.LoadAvg{{Load1: 0.5, Load5: 0.4, Load15: 0.3}}}, nil
}

func (s *stubServices) DiskStats(context.Context, *emptypb.Empty) (*machine.DiskStatsResponse, error) {
	disk := &machine.DiskStat{Name: "sda", WriteCompleted: 100, WriteTimeMs: 100, IoTimeMs: 100}

	return &machine.DiskStatsResponse{Messages: []*machine.DiskStats{{Total: disk, Devices: []*machine.DiskStat{disk}}}}, nil
}

func (s *stubServices) Mounts(context.Context, *emptypb.Empty) (*machine.MountsResponse, error) {
	mount := &machine.MountStat{Filesystem: "/dev/sda4", Size: 100 << 30, Available: 50 << 30, MountedOn: "/var"}

	return &machine.MountsResponse{Messages: []*machine.Mounts{{Stats: []*machine.MountStat{mount}}}}, nil
}

// Logs returns an empty stream, because stub services write no logs.
func (s *stubServices) Logs(*machine.LogsRequest, grpc.ServerStreamingServer[common.Data]) error {
	return nil
}

// Dmesg returns an empty stream.
func (s *stubServices) Dmesg(*machine.DmesgRequest, grpc.ServerStreamingServer[common.Data]) error {
	return nil
}

func (s *stubServices) Time(context.Context, *emptypb.Empty) (*timeapi.TimeResponse, error) {
	now := timestamppb.Now()

	return &timeapi.TimeResponse{Messages: []*timeapi.Time{{Server: "127.0.0.1", Localtime: now, Remotetime: now}}}, nil
}
